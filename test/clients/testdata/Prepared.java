// Runs the prepared statements that frameworks send, through every tested version of the JDBC driver.
// The argument is an empty database with millisecond precision.

import com.taosdata.jdbc.ws.TSWSPreparedStatement;
import java.sql.*;
import java.util.*;

public class Prepared {
    static final long START = System.currentTimeMillis() / 1000 * 1000 - 3_600_000;
    static Connection c;

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> { // the driver's threads would keep the process alive
            e.printStackTrace();
            System.exit(1);
        });
        String url = "jdbc:TAOS-RS://" + System.getenv("TNODE_HOST1") + "/" + args[0] + "?batchfetch=true";
        c = DriverManager.getConnection(url, "root", "taosdata");
        try (Statement s = c.createStatement()) {
            s.execute("CREATE STABLE pumps (ts TIMESTAMP, flow DOUBLE) TAGS (site INT)");
            s.execute("CREATE TABLE kinds (ts TIMESTAMP, a BOOL, b TINYINT, c SMALLINT, d INT, e BIGINT, f FLOAT, g DOUBLE,"
                    + " h VARCHAR(20), i NCHAR(8), j VARBINARY(8))");
        }
        types();
        inserts();
        changes();
        tableByTable();
        largeBatch();
        for (int i = 0; i < 300; i++) { // the test query of a connection pool
            try (Statement s = c.createStatement()) {
                s.execute("SELECT 1");
            }
        }
        equal(c.isValid(60), true);
        equal(rows(c.getMetaData().getColumns(args[0], null, "pumps", null), "COLUMN_NAME"), "ts, flow, site");
        try {
            update("INSERT INTO missing VALUES (?, ?)", at(0), 1.0);
            throw new AssertionError("a missing table was accepted");
        } catch (SQLException e) {
            equal(e.getMessage().contains("does not exist"), true);
        }
        c.close();
        System.out.println("passed");
        System.exit(0);
    }

    static void types() throws SQLException {
        Object[] full = {at(0), true, Byte.MIN_VALUE, Short.MIN_VALUE, Integer.MIN_VALUE, Long.MIN_VALUE, 0.1f, -1e-300,
            "'); -- \\ ?".getBytes(), "\u6e29\ud83d\ude00\u00e9", new byte[] {0, -1, 39}};
        int[] types = {Types.TIMESTAMP, Types.BOOLEAN, Types.TINYINT, Types.SMALLINT, Types.INTEGER, Types.BIGINT, Types.FLOAT,
            Types.DOUBLE, Types.VARCHAR, Types.NCHAR, Types.VARCHAR};
        try (PreparedStatement insert = c.prepareStatement("INSERT INTO kinds VALUES (?" + ", ?".repeat(full.length - 1) + ")")) {
            for (int row = 0; row < 10; row++) { // the odd rows are NULL
                insert.setTimestamp(1, at(row));
                for (int i = 1; i < full.length; i++) {
                    if (row % 2 == 0) set(insert, i + 1, full[i]);
                    else insert.setNull(i + 1, types[i]);
                }
                insert.addBatch();
            }
            equal(insert.executeBatch().length, 10);
        }
        try (PreparedStatement query = prepare("SELECT * FROM kinds WHERE ts >= ? LIMIT ?", at(0), 20)) {
            ResultSet r = query.executeQuery();
            for (int row = 0; row < 10; row++) {
                equal(r.next(), true);
                equal(r.getTimestamp(1), at(row));
                for (int i = 1; i < full.length; i++) equal(r.getObject(i + 1), row % 2 == 0 ? full[i] : null);
            }
            equal(r.next(), false);
        }
    }

    static void inserts() throws SQLException {
        equal(update("INSERT INTO p1 USING pumps TAGS (?) VALUES (?, ?) p2 USING pumps TAGS (?) VALUES (?, ?)", 1, at(1), 1.5, 2, at(2), 2.5), 2);
        equal(update("INSERT INTO pumps (tbname, site, ts, flow) VALUES (?, ?, ?, ?), (?, ?, ?, ?)", "p3", 3, at(3), 3.5, "p4", 4, at(4), 4.5), 2);
        equal(update("INSERT INTO ? USING pumps TAGS (?) VALUES (?, ?) ? USING pumps TAGS (6) VALUES (?, NULL)", "p5", 5, at(5), 5.5, "p6", at(6)), 2);
        equal(update("INSERT INTO ? USING pumps TAGS (?) VALUES (?, ?)", "p7", 7, at(7), 7.5), 1);
        equal(update("INSERT INTO p1 VALUES (?, 8.5) (?, ?)", at(8), at(9), 9.5), 2);
        equal(pumps(), "p1 1 1.5, p2 2 2.5, p3 3 3.5, p4 4 4.5, p5 5 5.5, p6 6 null, p7 7 7.5, p1 1 8.5, p1 1 9.5");
    }

    static void changes() throws SQLException {
        equal(update("DELETE FROM pumps WHERE ts BETWEEN ? AND ?", at(5), at(7)), 3);
        try (PreparedStatement delete = c.prepareStatement("DELETE FROM p1 WHERE ts = ?")) {
            for (int second : new int[] {8, 9}) {
                delete.setTimestamp(1, at(second));
                delete.addBatch();
            }
            delete.executeBatch();
        }
        try (PreparedStatement delete = prepare("DELETE FROM pumps WHERE site = ?", 4)) { // as MyBatis does
            equal(delete.execute(), false);
            equal(delete.getUpdateCount(), 1);
        }
        try (PreparedStatement delete = prepare("DELETE FROM pumps WHERE ? = site", 3)) { // its placeholder has no known type
            delete.execute();
        }
        update("ALTER TABLE p2 SET TAG site = ?", 20);
        update("CREATE TABLE copy USING pumps TAGS (?)", 30);
        equal(update("INSERT INTO copy SELECT ts + 10s, flow FROM p2 WHERE flow > ?", 2.0), 1);
        equal(pumps(), "p1 1 1.5, p2 20 2.5, copy 30 2.5");
        try (PreparedStatement delete = prepare("DELETE FROM pumps")) {
            delete.execute();
        }
    }

    // The driver's own interface for many tables.
    static void tableByTable() throws SQLException {
        try (TSWSPreparedStatement insert = c.prepareStatement("INSERT INTO ? USING pumps TAGS (?) VALUES (?, ?)").unwrap(TSWSPreparedStatement.class)) {
            for (int i = 1; i <= 2; i++) {
                insert.setTableName("q" + i);
                insert.setTagInt(0, i);
                insert.setTimestamp(0, List.of(at(i).getTime(), at(i + 2).getTime()));
                insert.setDouble(1, Arrays.asList(0.5, null));
                insert.columnDataAddBatch();
                insert.columnDataExecuteBatch();
            }
        }
        equal(pumps(), "q1 1 0.5, q2 2 0.5, q1 1 null, q2 2 null");
    }

    // The batch needs several statements, and the result several blocks.
    static void largeBatch() throws SQLException {
        int count = 30_000, n = 0;
        try (PreparedStatement insert = c.prepareStatement("INSERT INTO p1 VALUES (?, ?)")) {
            for (int i = 0; i < count; i++) {
                insert.setTimestamp(1, new Timestamp(START + i));
                insert.setDouble(2, i);
                insert.addBatch();
            }
            equal(insert.executeBatch().length, count);
        }
        try (Statement s = c.createStatement()) {
            for (ResultSet r = s.executeQuery("SELECT flow FROM p1"); r.next(); n++) equal(r.getInt(1), n);
        }
        equal(n, count);
    }

    static Timestamp at(int second) {
        return new Timestamp(START + 1000 * second);
    }

    // Version 3.2 has no setObject without a type.
    static void set(PreparedStatement s, int i, Object value) throws SQLException {
        if (value instanceof Timestamp v) s.setTimestamp(i, v);
        else if (value instanceof Boolean v) s.setBoolean(i, v);
        else if (value instanceof Byte v) s.setByte(i, v);
        else if (value instanceof Short v) s.setShort(i, v);
        else if (value instanceof Integer v) s.setInt(i, v);
        else if (value instanceof Long v) s.setLong(i, v);
        else if (value instanceof Float v) s.setFloat(i, v);
        else if (value instanceof Double v) s.setDouble(i, v);
        else if (value instanceof byte[] v) s.setBytes(i, v);
        else s.setNString(i, (String) value);
    }

    static PreparedStatement prepare(String sql, Object... values) throws SQLException {
        PreparedStatement s = c.prepareStatement(sql);
        for (int i = 0; i < values.length; i++) set(s, i + 1, values[i]);
        return s;
    }

    static int update(String sql, Object... values) throws SQLException {
        try (PreparedStatement s = prepare(sql, values)) {
            return s.executeUpdate();
        }
    }

    static String pumps() throws SQLException {
        try (Statement s = c.createStatement()) {
            return rows(s.executeQuery("SELECT tbname, site, flow FROM pumps ORDER BY ts"), "tbname", "site", "flow");
        }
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
