// Writes ten readings at a time until you press Enter, and then queries them.
// See docs/guides/java.md.

import java.sql.*;

public class Meters {
    public static void main(String[] args) throws Exception {
        String url = "jdbc:TAOS-WS://" + System.getenv("TNODE_HOST1") + "," + System.getenv("TNODE_HOST2") + "/plant"
                + "?enableAutoReconnect=true&reconnectIntervalMs=200&messageWaitTimeout=5000&retryTimes=10"
                + "&healthCheckInitInterval=1&healthCheckMaxInterval=2&healthCheckRecoveryInterval=1";
        try (Connection c = DriverManager.getConnection(url, System.getenv("TNODE_USER"), System.getenv("TNODE_PASSWORD"));
                Statement s = c.createStatement()) {
            s.execute("CREATE STABLE IF NOT EXISTS meters (ts TIMESTAMP, volts DOUBLE) TAGS (site VARCHAR(16))");
            Timestamp start = new Timestamp(System.currentTimeMillis());
            System.out.println("wrote " + write(c) + " rows");
            read(c, start);
        }
    }

    // If a host fails, the driver sends the batch to the other one. The rows carry
    // their own timestamps, so a batch that arrives twice is stored once.
    static int write(Connection c) throws Exception {
        int rows = 0;
        try (PreparedStatement insert = c.prepareStatement("INSERT INTO ? USING meters TAGS (?) VALUES (?, ?)")) {
            while (System.in.available() == 0) {
                for (int meter = 0; meter < 10; meter++) {
                    insert.setString(1, "meter" + meter);
                    insert.setString(2, meter < 5 ? "north" : "south");
                    insert.setTimestamp(3, new Timestamp(System.currentTimeMillis()));
                    insert.setDouble(4, 225 + meter);
                    insert.addBatch();
                }
                rows += insert.executeBatch().length;
                Thread.sleep(100);
            }
        }
        return rows;
    }

    static void read(Connection c, Timestamp start) throws SQLException {
        try (PreparedStatement query = c.prepareStatement(
                "SELECT site, COUNT(*), AVG(volts) FROM meters WHERE ts >= ? GROUP BY site ORDER BY site")) {
            query.setTimestamp(1, start);
            try (ResultSet r = query.executeQuery()) {
                while (r.next()) {
                    System.out.println(r.getString(1) + ": " + r.getLong(2) + " rows, " + r.getDouble(3) + " V");
                }
            }
        }
    }
}
