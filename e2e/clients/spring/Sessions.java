import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;

/** Holds open sessions that write rows periodically, and prints one line per row. A session stops on an error. */
public class Sessions {
    private static final String OPTIONS = "&socketTimeout=60";
    private static final int MANY = Integer.parseInt(System.getenv("SESSIONS"));
    private static final long EVERY_MS = Math.round(1000 * Double.parseDouble(System.getenv("EVERY_S")));

    public static void main(String[] arguments) throws SQLException {
        for (int number = 0; number < MANY; number++) {
            int session = number;
            // Avoid Spring's connection pool, which would silently replace a closed session.
            Connection connection = DriverManager.getConnection(System.getenv("JDBC_URL_POOLED") + OPTIONS);
            connection.setAutoCommit(false);
            new Thread(() -> work(session, connection)).start();
        }
    }

    /** Writes rows. From the fifth execution on, the driver uses a server-side prepared statement. */
    private static void work(int session, Connection connection) {
        long first = now() + EVERY_MS * session / MANY;
        String failure = "";
        for (int number = 0; failure.isEmpty(); number++) {
            String row = System.getenv("NAME") + "/" + session + "/" + number;
            long began = now();
            try (PreparedStatement insert = connection.prepareStatement(System.getenv("INSERT").replace("%s", "?"))) {
                Thread.sleep(EVERY_MS - Math.floorMod(now() - first, EVERY_MS));
                began = now();
                insert.setString(1, row);
                insert.executeUpdate();
                connection.commit();
            } catch (SQLException | InterruptedException error) {
                failure = error.toString().replace('\n', ' ');
            }
            System.out.println("row=" + row + " " + (now() - began) / 1000.0 + " " + failure);
        }
    }

    private static long now() {
        return System.nanoTime() / 1_000_000;
    }
}
