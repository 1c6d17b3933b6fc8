// An application that is configured for TDengine's active-active mode. It writes until its input
// has a line.

import com.taosdata.jdbc.TSDBDriver;
import java.sql.*;
import java.util.Properties;

public class ActiveActive {
    public static void main(String[] args) throws Exception {
        String[] second = args[1].split(":");
        Properties p = new Properties();
        p.setProperty(TSDBDriver.PROPERTY_KEY_SLAVE_CLUSTER_HOST, second[0]);
        p.setProperty(TSDBDriver.PROPERTY_KEY_SLAVE_CLUSTER_PORT, second[1]);
        p.setProperty(TSDBDriver.PROPERTY_KEY_ENABLE_AUTO_RECONNECT, "true");
        p.setProperty(TSDBDriver.PROPERTY_KEY_RECONNECT_INTERVAL_MS, "200");
        p.setProperty(TSDBDriver.PROPERTY_KEY_RECONNECT_RETRY_COUNT, "3");
        p.setProperty(TSDBDriver.PROPERTY_KEY_BATCH_LOAD, "true");
        p.setProperty(TSDBDriver.PROPERTY_KEY_MESSAGE_WAIT_TIMEOUT, "5000");
        String url = "jdbc:TAOS-RS://" + args[0] + "/plant?user=app&password=something";
        try (Connection c = DriverManager.getConnection(url, p); Statement s = c.createStatement()) {
            long start = System.currentTimeMillis();
            int rows = 0;
            while (System.in.available() == 0) {
                try {
                    rows += s.executeUpdate("INSERT INTO meters VALUES (" + (start + rows) + ", NOW)");
                } catch (SQLException e) {
                    // The driver never resends a plain statement that was in flight. It reports a timeout.
                    if (e.getErrorCode() != 0x231e) throw e;
                }
                Thread.sleep(50);
            }
            System.out.println("wrote " + rows + " rows");
        }
    }
}
