<?php
// Writes orders until a file named `stop` exists, then reads them back. Prints one "name=value" per line.
require "database.php";

function stored(PDO $database, string $run): int
{
    $count = $database->prepare("SELECT count(*) FROM pdo_orders WHERE starts_with(name, ?)");
    $count->execute([$run]);
    return $count->fetchColumn();
}

$run = getenv("RUN");
$database = database(getenv("LIBPQ_URL"));
$database->exec("CREATE TABLE IF NOT EXISTS pdo_orders (name text PRIMARY KEY)");
for ($number = 0; !file_exists("stop"); $number++) {
    $database->beginTransaction();
    // The statement is freed inside the transaction, where a failed DEALLOCATE would lose the row.
    $database->prepare("INSERT INTO pdo_orders (name) VALUES (?)")->execute(["$run $number"]);
    $database->commit();
    echo "wrote=$run $number\n";
    usleep(50000);
}
echo "stored=", stored($database, $run), "\n";
echo "read=", json_encode(stored(database(getenv("LIBPQ_URL_RO")), $run) > 0), "\n";
