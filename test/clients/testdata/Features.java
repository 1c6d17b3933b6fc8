// Checks types, batches and metadata through the JDBC driver. The database has nanosecond precision.

import com.taosdata.jdbc.AbstractConnection;
import com.taosdata.jdbc.enums.*;
import java.math.BigInteger;
import java.sql.*;
import java.time.Instant;
import java.util.*;

public class Features {
    public static void main(String[] args) throws Exception {
        String url = "jdbc:TAOS-WS://" + System.getenv("TNODE_HOST1") + "/plant?varcharAsString=true";
        try (Connection c = DriverManager.getConnection(url, "root", "taosdata"); Statement s = c.createStatement()) {
            equal(c.isValid(60), true);
            types(c, s);
            largeBatch(c, s);
            metadata(c.getMetaData());
            equal(rows(s.executeQuery("SELECT NULL AS n"), "n"), "null");
            c.unwrap(AbstractConnection.class).write("cpu,host=a used=1.5", SchemalessProtocolType.LINE, SchemalessTimestampType.NOT_CONFIGURED);
            equal(rows(s.executeQuery("SELECT * FROM cpu"), "host", "used"), "a 1.5");
        }
        try {
            DriverManager.getConnection(url, "root", "wrong");
            throw new AssertionError("a wrong password was accepted");
        } catch (SQLException e) {
            equal(e.getMessage().contains("Authentication failure"), true);
        }
        System.out.println("passed");
    }

    static void types(Connection c, Statement s) throws SQLException {
        s.execute("CREATE TABLE kinds (ts TIMESTAMP, a BOOL, b TINYINT, c SMALLINT, d INT, e BIGINT, f FLOAT, g DOUBLE, h VARCHAR(20),"
                + " i NCHAR(8), j TINYINT UNSIGNED, k SMALLINT UNSIGNED, l INT UNSIGNED, m BIGINT UNSIGNED, n VARBINARY(8))");
        Instant now = Instant.ofEpochSecond(Instant.now().getEpochSecond(), 123456789);
        Object[] full = {Timestamp.from(now), true, Byte.MIN_VALUE, Short.MIN_VALUE, Integer.MIN_VALUE, Long.MIN_VALUE, 0.1f, -1e-300,
            "'); -- \\ ?", "温度é", (short) 255, 65535, 4294967295L, new BigInteger("18446744073709551615"), new byte[] {0, -1, 39}};
        Object[] nulls = new Object[full.length];
        nulls[0] = Timestamp.from(now.plusNanos(1));
        try (PreparedStatement insert = c.prepareStatement("INSERT INTO kinds VALUES (?" + ", ?".repeat(full.length - 1) + ")");
                PreparedStatement query = c.prepareStatement("SELECT * FROM kinds WHERE ts BETWEEN ? AND ? LIMIT ?")) {
            for (Object[] row : List.of(full, nulls)) {
                for (int i = 0; i < row.length; i++) insert.setObject(i + 1, row[i]);
                equal(insert.executeUpdate(), 1);
            }
            query.setTimestamp(1, Timestamp.from(now));
            query.setTimestamp(2, Timestamp.from(now.plusSeconds(1)));
            query.setInt(3, 5);
            ResultSet r = query.executeQuery();
            for (Object[] row : List.of(full, nulls)) {
                equal(r.next(), true);
                for (int i = 0; i < row.length; i++) equal(r.getObject(i + 1), row[i]);
            }
        }
    }

    // The batch needs several statements, and the result several pages.
    static void largeBatch(Connection c, Statement s) throws SQLException {
        s.execute("CREATE STABLE meters (ts TIMESTAMP, n INT) TAGS (site VARCHAR(16))");
        int count = 100_000, n = 0;
        long start = System.currentTimeMillis() - count;
        try (PreparedStatement insert = c.prepareStatement("INSERT INTO meters (ts, site, tbname, n) VALUES (?, ?, ?, ?)")) {
            for (int i = 0; i < count; i++) {
                insert.setTimestamp(1, new Timestamp(start + i));
                insert.setString(2, "site" + i % 2);
                insert.setString(3, "m" + i % 2);
                insert.setInt(4, i);
                insert.addBatch();
            }
            equal(insert.executeBatch().length, count);
        }
        for (ResultSet r = s.executeQuery("SELECT * FROM meters ORDER BY ts"); r.next(); n++) {
            equal(r.getInt("n") + r.getString("site"), n + "site" + n % 2);
        }
        equal(n, count);
        for (int i = 0; i < 300; i++) s.executeQuery("SELECT 1").next(); // JDBC closes the previous result
    }

    static void metadata(DatabaseMetaData m) throws SQLException {
        equal(m.getDatabaseProductVersion().startsWith("3.3.6.0"), true);
        equal(rows(m.getCatalogs(), "TABLE_CAT"), "plant");
        equal(rows(m.getTables("plant", null, "m%", null), "TABLE_NAME"), "m0, m1, meters");
        equal(rows(m.getColumns("plant", null, "meters", null), "COLUMN_NAME", "TYPE_NAME"), "ts TIMESTAMP, n INT, site VARCHAR");
        equal(rows(m.getColumns("plant", null, null, "h"), "TABLE_NAME", "COLUMN_SIZE"), "kinds 20");
        equal(rows(m.getPrimaryKeys("plant", null, "meters"), "COLUMN_NAME"), "ts");
    }

    static String rows(ResultSet r, String... columns) throws SQLException {
        StringJoiner all = new StringJoiner(", ");
        while (r.next()) {
            StringJoiner row = new StringJoiner(" ");
            for (String column : columns) row.add(r.getString(column));
            all.add(row.toString());
        }
        return all.toString();
    }

    static void equal(Object got, Object want) {
        if (!Objects.deepEquals(got, want)) throw new AssertionError("got " + got + ", want " + want);
    }
}
