import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.concurrent.locks.LockSupport;

/** Writes rows through HikariCP without retries, and prints one line per row. The argument "always" checks every use. */
public class Work {
    private static final int MANY = Integer.parseInt(System.getenv("SESSIONS"));
    private static final long EVERY_NS = Math.round(1e9 * Double.parseDouble(System.getenv("EVERY_S")));
    private static final String INSERT = System.getenv("INSERT").replace("%s", "?");

    public static void main(String[] arguments) {
        if (arguments[0].equals("always")) {
            // With 0, a connection that was returned in the same millisecond would still not be checked.
            System.setProperty("com.zaxxer.hikari.aliveBypassWindowMs", "-1");
        }
        HikariDataSource pool = new HikariDataSource();
        String address = System.getenv("PGHOST") + ":" + System.getenv("PGPORT");
        pool.setJdbcUrl("jdbc:postgresql://" + address + "/" + System.getenv("PGDATABASE"));
        pool.setUsername(System.getenv("PGUSER"));
        pool.setPassword(System.getenv("PGPASSWORD"));
        pool.setMaximumPoolSize(MANY);
        for (int number = 0; number < MANY; number++) {
            int session = number;
            new Thread(() -> work(session, pool)).start();
        }
    }

    private static void work(int session, HikariDataSource pool) {
        long first = System.nanoTime() + EVERY_NS * session / MANY;
        for (int number = 0; ; number++) {
            LockSupport.parkNanos(Math.floorMod(first - System.nanoTime(), EVERY_NS));
            String row = System.getenv("NAME") + "/" + session + "/" + number, failure = "";
            long began = System.nanoTime();
            try (Connection connection = pool.getConnection(); PreparedStatement insert = connection.prepareStatement(INSERT)) {
                connection.setAutoCommit(false);
                insert.setString(1, row);
                insert.executeUpdate();
                connection.commit();
            } catch (SQLException error) {
                failure = error.toString().replace('\n', ' ');
            }
            System.out.println("row=" + row + " " + (System.nanoTime() - began) / 1e9 + " " + failure);
        }
    }
}
