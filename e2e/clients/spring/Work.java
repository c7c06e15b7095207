import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import org.springframework.boot.CommandLineRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;

/** Writes orders until a file named `stop` exists, then reads them back. Prints one "name=value" per line. */
@EnableAutoConfiguration
@Import(Committed.class)
public class Work implements CommandLineRunner {
    private static final String TABLE = "CREATE TABLE IF NOT EXISTS spring_orders (name text PRIMARY KEY)";
    private static final String WRITE = "INSERT INTO spring_orders (name) VALUES (?) ON CONFLICT DO NOTHING";
    private static final String STORED = "SELECT count(*) FROM spring_orders WHERE starts_with(name, ?)";
    private final JdbcTemplate jdbcTemplate;
    private final Committed committed;

    public Work(JdbcTemplate jdbcTemplate, Committed committed) {
        this.jdbcTemplate = jdbcTemplate;
        this.committed = committed;
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Work.class, arguments).close();
    }

    @Override
    public void run(String... arguments) throws Exception {
        String run = System.getenv("RUN");
        jdbcTemplate.execute(TABLE);
        for (int number = 0; !Files.exists(Path.of("stop")); number++) {
            String name = run + " " + number;
            committed.call(() -> jdbcTemplate.update(WRITE, name));
            System.out.println("wrote=" + name);
            Thread.sleep(50);
        }
        System.out.println("stored=" + jdbcTemplate.queryForObject(STORED, Integer.class, run));
        try (Connection session = DriverManager.getConnection(System.getenv("JDBC_URL_RO"));
                PreparedStatement question = session.prepareStatement(STORED)) {
            question.setString(1, run);
            try (ResultSet rows = question.executeQuery()) {
                rows.next();
                System.out.println("read=" + (rows.getInt(1) > 0));
            }
        }
    }
}
