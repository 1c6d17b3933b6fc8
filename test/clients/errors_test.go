package clients

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/readme"
)

// A connection is what an operator has configured in a client.
type connection struct {
	scheme, endPoint string
	trustsCA         bool
	password         string // of root
}

// javaClient opens its argument, which is a JDBC or an HTTP URL, and prints what that throws.
const javaClient = `public class Open {
    public static void main(String[] args) {
        try {
            if (args[0].startsWith("jdbc:")) java.sql.DriverManager.getConnection(args[0], "root", args[1]);
            else new java.net.URL(args[0]).openStream();
        } catch (Throwable e) {
            for (; e != null; e = e.getCause()) System.out.println(e);
        }
        System.exit(1);
    }
}`

// mistakenClients are the scripts that run each client on a machine that prepareMistakes has prepared.
var mistakenClients = map[string]func(c connection) string{
	"Telegraf": func(c connection) string {
		config := fmt.Sprintf("[[inputs.mem]]\n[[outputs.influxdb_v2]]\nurls = ['%s://%s']\ntoken = 'root:%s'\nbucket = 'plant'\n",
			c.scheme, c.endPoint, c.password)
		config += c.ifTrusted("tls_ca = 'ca.crt'\n")
		return fmt.Sprintf("cat >agent.conf <<END\n%sEND\n%s --once --config agent.conf 2>&1 | grep -F 'E! [agent]'",
			config, installed("telegraf/bin/telegraf"))
	},
	"curl": func(c connection) string {
		return fmt.Sprintf("curl -sS %s -u 'root:%s' -d 'SHOW DATABASES' %s://%s/rest/sql 2>&1 | head -1",
			c.ifTrusted("--cacert ca.crt"), c.password, c.scheme, c.endPoint)
	},
	"Java": func(c connection) string {
		return c.java(c.scheme + "://" + c.endPoint + "/ping")
	},
	"JDBC": func(c connection) string {
		return c.java(fmt.Sprintf("jdbc:TAOS-WS://%s/?useSSL=%t", c.endPoint, c.scheme == "https"))
	},
	"native JDBC": func(c connection) string {
		return c.java("jdbc:TAOS://" + c.endPoint + "/")
	},
	"Chromium": func(c connection) string {
		// The machine has its own /etc, and the test runs as root.
		return "rm -rf /etc/chromium/policies; " + c.ifTrusted("install -D policy.json /etc/chromium/policies/managed/ca.json; ") +
			"chromium --headless --no-sandbox --disable-gpu --disable-background-networking --no-proxy-server --user-data-dir=profile " +
			fmt.Sprintf("--dump-dom %s://%s/ 2>&1 | grep -o -m 1 'net::ERR_[A-Z_]*'", c.scheme, c.endPoint)
	},
}

func (c connection) ifTrusted(text string) string {
	if c.trustsCA {
		return text
	}
	return ""
}

func (c connection) java(url string) string {
	trust := c.ifTrusted("-Djavax.net.ssl.trustStore=trust.p12 -Djavax.net.ssl.trustStorePassword=changeit")
	return fmt.Sprintf("java %s -cp '.:%s/*' Open '%s' '%s' 2>/dev/null || true", trust, installed("jdbc"), url, c.password)
}

// prepareMistakes gives Java and Chromium the CA in the forms that they need.
func prepareMistakes(t *testing.T, m *readme.Machine) {
	m.Save("Open.java", javaClient)
	m.Run(t, "javac Open.java; keytool -importcert -noprompt -file ca.crt -keystore trust.p12 -storepass changeit")

	block, _ := pem.Decode([]byte(m.Run(t, "cat ca.crt")))
	policy, err := json.Marshal(map[string][][]byte{"CACertificates": {block.Bytes}})
	must(t, err)
	m.Save("policy.json", string(policy))
}

// TestErrorsOfClients makes the mistakes of docs/testdata/errors.txt. The first hit of tnode help for whatever the
// client prints must be the section in that file. With -v, the test prints the file's lines.
func TestErrorsOfClients(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("chromium"); err != nil {
		prereq.Missing(t, "Chromium is not installed")
	}
	site, m := readmeSite(t)
	prepareMistakes(t, m)

	// A second cluster, on the client's machine, has no TLS.
	m.Save("plain.cfg", "fqdn localhost\ndataDir /var/lib/tnode\nserverPort 7030\ngossipPort 7031\nhttpPort 7041\n")
	m.Process(t, "tnode", "start", "-c", "plain.cfg").Start().AwaitLog("msg=serving")

	const host = "a.example.com:6041"
	mistakes := map[string]connection{
		"no CA":             {"https", host, false, readme.Password},
		"another name":      {"https", site.Hosts[0].Address + ":6041", true, readme.Password},
		"http":              {"http", host, false, readme.Password},
		"host without TLS":  {"https", "localhost:7041", true, readme.Password},
		"closed port":       {"https", "a.example.com:8086", true, readme.Password},
		"port of the hosts": {"https", "a.example.com:6030", true, readme.Password},
		"wrong password":    {"https", host, true, "wrong"},
	}

	for line := range strings.Lines(docs.Read(t, "testdata/errors.txt")) {
		fields := strings.Split(line, " | ")
		name, want := fields[0], fields[1]
		client, mistake, _ := strings.Cut(name, ", ")
		t.Run(name, func(t *testing.T) {
			message := strings.Join(strings.Fields(m.Run(t, mistakenClients[client](mistakes[mistake]))), " ")
			t.Logf("%s | %s | %s", name, want, message)

			_, hits := programs.Run(t, "", "tnode", "help", message)
			if first := regexp.MustCompile(`tnode help .*`).FindString(hits); first != "tnode help "+want {
				t.Errorf("the first hit is not %s:\n%s", want, hits)
			}
		})
	}
}

// TestBugReport runs the commands for a bug report, except journalctl: the machines have no systemd.
func TestBugReport(t *testing.T) {
	t.Parallel()
	site, _ := readmeSite(t)
	commands := docs.Command(t, "guides/repair/troubleshooting.md#report-a-bug", "tnode ")

	// The commands exit with 1 for a warning, and a shell in a terminal continues after that.
	out := site.Hosts[0].Run(t, "set +e; "+commands+"; true", "tnode ", `"alarms"`, "arbitrator")
	if strings.Contains(out, readme.Password) || strings.Contains(out, "PRIVATE KEY") {
		t.Error("the output contains a secret")
	}
}
