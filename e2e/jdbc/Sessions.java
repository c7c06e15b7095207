import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

/**
 * Runs basic JDBC operations against three URLs: read-write, read-only and PgBouncer.
 * Prints one "name=value" per line. User and password are in PGUSER and PGPASSWORD.
 */
public final class Sessions {
    private static final int WORDS = 100;
    private static final String TABLE = "words (id serial, word text)";

    public static void main(String[] urls) throws SQLException {
        try (Connection primary = open(urls[0]); Connection standby = open(urls[1])) {
            System.out.println("driver=" + primary.getMetaData().getDriverVersion());
            System.out.println("everything.recovery=" + queryValue(primary, "SELECT pg_is_in_recovery()"));
            primary.createStatement().execute("CREATE TEMPORARY TABLE " + TABLE);
            System.out.println("everything.written=" + write(primary) + " " + queryValue(primary, "SELECT currval('words_id_seq')"));
            System.out.println("everything.search_path=" + setting(primary));
            System.out.println("everything.cancelled=" + cancel(primary));
            System.out.println("reading.recovery=" + queryValue(standby, "SELECT pg_is_in_recovery()"));
            System.out.println("reading.write=" + refusal(standby, "CREATE TABLE jdbc_never ()"));
        }
        try (Connection pooled = open(urls[2])) {
            pooled.createStatement().execute("DROP TABLE IF EXISTS words; CREATE TABLE " + TABLE);
            System.out.println("pooled.written=" + write(pooled));
            pooled.createStatement().execute("DROP TABLE words");
            System.out.println("pooled.search_path=" + setting(pooled));
            System.out.println("pooled.cancelled=" + cancel(pooled));
        }
    }

    private static Connection open(String url) throws SQLException {
        return DriverManager.getConnection(url, System.getenv("PGUSER"), System.getenv("PGPASSWORD"));
    }

    private static String queryValue(Connection session, String question) throws SQLException {
        try (Statement statement = session.createStatement(); ResultSet rows = statement.executeQuery(question)) {
            rows.next();
            return rows.getString(1);
        }
    }

    /** Inserts a batch in a transaction, then counts its rows with a server-side prepared statement. */
    private static int write(Connection session) throws SQLException {
        session.setAutoCommit(false);
        try (PreparedStatement insert = session.prepareStatement("INSERT INTO words (word) VALUES (?)")) {
            for (int i = 0; i < WORDS; i++) {
                insert.setString(1, "word " + i);
                insert.addBatch();
            }
            insert.executeBatch();
        }
        session.commit();
        session.setAutoCommit(true);
        int found = 0;
        try (PreparedStatement question = session.prepareStatement("SELECT word FROM words WHERE id = ?")) {
            for (int i = 1; i <= WORDS; i++) {
                question.setInt(1, i);
                try (ResultSet rows = question.executeQuery()) {
                    found += rows.next() ? 1 : 0;
                }
            }
        }
        return found;
    }

    /** Sets a session parameter and reads it back. It persists, except on the PgBouncer port. */
    private static String setting(Connection session) throws SQLException {
        queryValue(session, "SELECT set_config('search_path', 'pg_catalog', false)");
        return queryValue(session, "SHOW search_path");
    }

    private static String cancel(Connection session) throws SQLException {
        try (Statement statement = session.createStatement()) {
            statement.setQueryTimeout(1);
            statement.execute("SELECT pg_sleep(60)");
            return "no";
        } catch (SQLException error) {
            return error.getSQLState();
        }
    }

    private static String refusal(Connection session, String statement) {
        try {
            session.createStatement().execute(statement);
            return "no";
        } catch (SQLException error) {
            return error.getSQLState();
        }
    }
}
