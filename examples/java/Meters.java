// Writes ten readings at a time until you press Enter, and then queries them.
// See docs/guides/data/clients.md#java.

import java.io.*;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.sql.*;
import java.util.concurrent.ForkJoinPool;

public class Meters {
    static final String[] HOSTS = {System.getenv("TNODE_HOST1"), System.getenv("TNODE_HOST2")};
    static final String CA = System.getenv("TNODE_CA");
    static int host;
    static Connection connection;
    static PreparedStatement insert;

    public static void main(String[] args) throws Exception {
        if (CA != null) trust(CA);
        Timestamp start = new Timestamp(System.currentTimeMillis());
        int rows = 0;
        do {
            write(new Timestamp(System.currentTimeMillis()));
            rows += 10;
            Thread.sleep(100);
        } while (System.in.available() == 0);
        System.out.println("wrote " + rows + " rows");
        read(start);
        connection.close();
    }

    // The driver has no option for a CA. It verifies the host with the JVM's trust store, which this method replaces.
    // If your program needs other CAs too, add ca.crt to its trust store with keytool instead.
    static void trust(String ca) throws Exception {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        File file = File.createTempFile("tnode", ".jks");
        file.deleteOnExit();
        try (InputStream in = new FileInputStream(ca); OutputStream out = new FileOutputStream(file)) {
            for (var certificate : CertificateFactory.getInstance("X.509").generateCertificates(in)) {
                store.setCertificateEntry("ca" + store.size(), certificate);
            }
            store.store(out, new char[0]);
        }
        System.setProperty("javax.net.ssl.trustStore", file.getPath());
    }

    // A host that has lost power never answers. Keep messageWaitTimeout above your slowest statement.
    // Without retryTimes=1, executeBatch reports success after a timeout, and the batch is lost.
    static void connect() throws SQLException {
        String url = "jdbc:TAOS-WS://" + HOSTS[host] + "/plant?useSSL=" + (CA != null)
                + "&messageWaitTimeout=3000&httpConnectTimeout=3000&retryTimes=1";
        connection = DriverManager.getConnection(url, System.getenv("TNODE_USER"), System.getenv("TNODE_PASSWORD"));
        connection.createStatement().execute("CREATE STABLE IF NOT EXISTS meters (ts TIMESTAMP, volts DOUBLE) TAGS (site VARCHAR(16))");
        insert = connection.prepareStatement("INSERT INTO ? USING meters TAGS (?) VALUES (?, ?)");
    }

    // Returns when the readings are durable. They carry their own timestamp, so a retry stores them once.
    static void write(Timestamp now) throws Exception {
        long deadline = System.currentTimeMillis() + 60_000;
        while (true) {
            try {
                if (connection == null) connect();
                for (int meter = 0; meter < 10; meter++) {
                    insert.setString(1, "meter" + meter);
                    insert.setString(2, meter < 5 ? "north" : "south");
                    insert.setTimestamp(3, now);
                    insert.setDouble(4, 225 + meter);
                    insert.addBatch();
                }
                insert.executeBatch();
                return;
            } catch (SQLException | NullPointerException e) { // the driver throws the latter if a handshake times out
                if (System.currentTimeMillis() > deadline) throw e;
                System.err.println("retrying: " + e.getMessage());
                switchHost();
                Thread.sleep(200);
            }
        }
    }

    // After a timeout, the driver would keep using the dead connection. Closing it waits
    // for further timeouts, so that happens in the background.
    static void switchHost() {
        Connection dead = connection;
        if (dead != null) ForkJoinPool.commonPool().submit(() -> { dead.close(); return null; });
        connection = null;
        host = 1 - host;
    }

    static void read(Timestamp start) throws SQLException {
        try (PreparedStatement query = connection.prepareStatement(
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
