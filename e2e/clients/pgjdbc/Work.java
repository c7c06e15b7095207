import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Properties;

/** Writes and reads through pgjdbc with setQueryTimeout. timeouts.py describes the arguments and the output. */
public class Work {
    private static final int[] PAUSES_MS = {100, 500, 1000, 2000};
    private static final int TIMEOUT_S = Integer.parseInt(System.getenv("TIMEOUT_S"));
    private static final int EVERY_MS = Integer.parseInt(System.getenv("EVERY_MS"));
    private static final String INSERT = System.getenv("INSERT").replace("$1", "?");

    private final String name;
    private final String port;
    private Connection connection;

    private Work(String client) {
        name = client.split("=")[0];
        port = client.split("=")[1];
    }

    public static void main(String[] clients) {
        for (String client : clients) {
            new Thread(new Work(client)::read).start();
            for (int number = 0; number < Integer.parseInt(System.getenv("WRITERS")); number++) {
                int writer = number;
                new Thread(() -> new Work(client).write(writer)).start();
            }
        }
    }

    private void write(int writer) {
        for (int number = 0; ; number++) {
            String id = name + "/" + writer + "/" + number;
            retry(INSERT, insert -> {
                insert.setString(1, id);
                insert.executeUpdate();
                System.out.println(name + " stored " + id);
            });
        }
    }

    private void read() {
        while (true) {
            retry(System.getenv("SELECT"), select -> {
                ResultSet rows = select.executeQuery();
                rows.next();
                System.out.println(name + " read " + rows.getString(1));
            });
        }
    }

    private interface Use {
        void run(PreparedStatement statement) throws SQLException;
    }

    private void retry(String sql, Use use) {
        for (int failures = 0; ; failures++) {
            try (PreparedStatement statement = connect().prepareStatement(sql)) {
                statement.setQueryTimeout(TIMEOUT_S);
                use.run(statement);
                break;
            } catch (SQLException error) {
                System.out.println(name + " failed " + error.toString().replace('\n', ' '));
                close();
                sleep(PAUSES_MS[Math.min(failures, PAUSES_MS.length - 1)]);
            }
        }
        sleep(EVERY_MS);
    }

    private Connection connect() throws SQLException {
        if (connection == null) {
            Properties options = new Properties();
            options.put("user", System.getenv("PGUSER"));
            options.put("password", System.getenv("PGPASSWORD"));
            options.put("ApplicationName", name);
            // After a cancel, pgjdbc waits for the result, which a node that is cut off never sends.
            for (String timeout : new String[] {"connectTimeout", "socketTimeout", "cancelSignalTimeout"}) {
                options.put(timeout, System.getenv("CONNECT_S"));
            }
            String address = System.getenv("PGHOST") + ":" + port + "/" + System.getenv("PGDATABASE");
            connection = DriverManager.getConnection("jdbc:postgresql://" + address, options);
        }
        return connection;
    }

    private void close() {
        try (Connection _ = connection) {
            connection = null;
        } catch (SQLException _) {
            // The connection was already broken.
        }
    }

    private static void sleep(int milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
