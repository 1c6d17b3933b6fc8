package packages

import (
	"fmt"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// The promised effort.
const (
	maxInstallCommands = 15
	maxReplaceCommands = 3
)

// TestProduction follows install.md with Exim and Telegraf. It then destroys the master, replaces
// it, and kills the other hosts in turn. Each failure must cause a mail.
func TestProduction(t *testing.T) {
	b, trustMailServer := readmeSite(t, "now")
	for _, sender := range []string{"dnode 1", "dnode 2", "arbitrator"} {
		b.awaitMail("test: alerts from " + sender)
	}
	b.awaitNewRows(rig.A)
	for _, name := range rig.AllMachines { // a doctor fails with a warning
		if out := b.sh(name, program(name)+" doctor"); strings.Contains(out, "todo") {
			t.Errorf("the page leaves something to do on %s:\n%s", name, out)
		}
	}

	master, other := rig.A, rig.B
	if !strings.Contains(b.sh(rig.A, "tnode sql -s 'SHOW MNODES' | grep a.example.com"), "master") {
		master, other = other, master
	}
	dnode := map[string]string{rig.A: "dnode 1", rig.B: "dnode 2"}
	b.killAndAwaitMail(master, "raised: HOST_OFFLINE "+dnode[master])
	b.awaitNewRows(other)

	b.destroy(master)
	b.mountDisk(master)
	b.start(master)
	b.sh(master, trustMailServer)
	steps := b.page("guides/repair/replace-hardware.md#replace-a-host")
	b.checkEffort(steps, maxReplaceCommands)
	steps[0].machine, steps[1].machine = other, master
	b.follow(steps...)
	b.awaitOutput(master, "tnode safe "+other+".example.com && echo confirmed", "confirmed")

	b.killAndAwaitMail(other, "raised: HOST_OFFLINE "+dnode[other])
	b.awaitNewRows(master) // so Telegraf trusts the replacement
	b.awaitOutput(master, "tnode backup verify /mnt/nas && echo verified", "verified")
	b.sh(master, "tnode sql -s '"+docs.Command(t, "../README.md#install", "CREATE ALARM")+"'")

	b.killAndAwaitMail(master, "raised: CLUSTER_SILENT")
	if out, err := b.try(rig.Arbitrator, "tarbitrator status --check"); err == nil {
		t.Errorf("the arbitrator's check passes without any host: %s", out)
	}
}

// TestArbitratorMachineReplaced replaces the arbitrator's machine as replace-hardware.md says. The new one must
// report the loss of both hosts.
func TestArbitratorMachineReplaced(t *testing.T) {
	const w = rig.Arbitrator
	b, clients := installed(t, "now")
	b.destroy(w)
	b.mountDisk(w)
	b.start(w)
	b.sh(w, b.startMailServer())
	steps := b.page("guides/repair/replace-hardware.md#at-the-same-address")
	b.follow(steps[0])
	b.awaitOutput(rig.A, "tnode status", "ARBITRATOR_NOT_ENROLLED")
	fingerprint := strings.Fields(b.sh(w, "tarbitrator status | grep ^fingerprint"))[1]
	b.follow(filledIn(steps[1:], "FINGERPRINT", fingerprint)...)
	b.awaitHealthy(clients)
	b.awaitOutput(w, "tarbitrator status", "data     sync")

	b.crash(rig.A)
	b.killAndAwaitMail(rig.B, "raised: CLUSTER_SILENT")
}

// readmeSite boots three machines, and follows all of install.md with the packages of a version. The mail server and
// Telegraf run on the arbitrator's machine. A replaced machine must run the returned command to trust that server.
func readmeSite(t *testing.T, version string) (b *machines, trustMailServer string) {
	b = boot(t)
	b.version = version
	return b, b.setUpAsInReadme()
}

// setUpAsInReadme is the part of readmeSite that follows the boot.
func (b *machines) setUpAsInReadme() (trustMailServer string) {
	trustMailServer = b.startMailServer()
	for _, name := range rig.AllMachines {
		b.sh(name, trustMailServer)
	}
	b.installTelegraf()
	b.followInstallation()
	return trustMailServer
}

// followInstallation runs all commands of install.md, and checks that the README has no others.
func (b *machines) followInstallation() {
	page := b.page("getting-started/install.md")
	b.checkEffort(page, maxInstallCommands)
	for _, command := range commands(b.page("../README.md#install")) {
		if !slices.Contains(commands(page), command) {
			b.t.Errorf("only the README has %s", command)
		}
	}
	for _, k := range page {
		text := strings.Join(k.lines, "\n")
		switch {
		case strings.Contains(text, "tnode init"):
			b.checkMistake(k, "tnode init --tls --arbitrator b.example.com a.example.com", "does not respond as an arbitrator")
		case strings.Contains(text, "tnode join"):
			b.checkMistake(k, "tnode join a.example.com "+strings.Repeat("b", 48), "check the token")
		case strings.Contains(text, "restart telegraf"):
			dir := "/root/" + b.version
			b.runLocal(append(inParentMounts, "mv", b.root(rig.A)+dir+"/tnode.conf", b.root(k.machine)+dir)...)
		}
		b.follow(k)
	}
}

// checkMistake installs the package of k, and runs a wrong command. That must neither write a file nor
// start the service, which would bootstrap a cluster of its own.
func (b *machines) checkMistake(k block, command, want string) {
	b.sh(k.machine, k.lines[0])
	const state = "md5sum /etc/tnode/*; ls /var/lib; systemctl show -p ActiveState,UnitFileState tnoded"
	before := b.sh(k.machine, state)
	if out, err := b.try(k.machine, command); err == nil || !strings.Contains(out, want) {
		b.t.Errorf("%s: %v, want an error with %q:\n%s", command, err, want, out)
	}
	if after := b.sh(k.machine, state); after != before {
		b.t.Errorf("%s has changed the machine:\n%s", command, after)
	}
}

// commands returns each command of blocks with its machine. A line may have several.
func commands(blocks []block) (list []string) {
	for _, k := range blocks {
		for _, line := range k.lines {
			for _, command := range strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune("&;|", r) }) {
				list = append(list, k.machine+"# "+strings.TrimSpace(command))
			}
		}
	}
	return list
}

func (b *machines) checkEffort(blocks []block, limit int) {
	if list := commands(blocks); len(list) > limit {
		b.t.Errorf("%d commands, want at most %d: %q", len(list), limit, list)
	}
}

// writeFile returns a command that creates a file.
func writeFile(path, text string) string {
	return fmt.Sprintf("mkdir -p %s; cat >%s <<'END'\n%s\nEND\n", filepath.Dir(path), path, text)
}

// startMailServer runs mail.example.com on the arbitrator's machine. It requires STARTTLS and a login.
// The returned command adds its certificate to the CAs of a machine.
func (b *machines) startMailServer() (trust string) {
	const w = rig.Arbitrator
	b.runLocal(append(inParentMounts, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=mail",
		"-addext", "subjectAltName=DNS:mail.example.com", "-keyout", b.root(w)+"/etc/mail.key", "-out", b.root(w)+"/etc/mail.crt")...)
	b.sh(w, writeFile("/etc/exim4/exim4.conf", eximConfig))
	b.sh(w, "useradd -m ops; chown Debian-exim /etc/mail.key; systemctl start exim4")
	return writeFile("/etc/ssl/certs/mail.pem", b.sh(w, "cat /etc/mail.crt"))
}

const eximConfig = `primary_hostname = mail.example.com
keep_environment =
daemon_smtp_ports = 587
tls_certificate = /etc/mail.crt
tls_privatekey = /etc/mail.key
acl_smtp_rcpt = recipient
begin acl
recipient:
  accept authenticated = *
         encrypted = *
         domains = example.com
begin routers
all:
  driver = accept
  transport = inbox
begin transports
inbox:
  driver = appendfile
  directory = /home/ops/Maildir
  maildir_format
  user = ops
begin authenticators
PLAIN:
  driver = plaintext
  server_prompts = :
  server_condition = ${if eq{$auth2 $auth3}{plant ` + rig.Password + `}}`

const inbox = "/home/ops/Maildir/new"

func (b *machines) awaitMail(subject string) {
	b.t.Helper()
	const unfoldedSubjects = "cat " + inbox + `/* | sed -z 's/\n / /g' | grep ^Subject:`
	b.awaitOutput(rig.Arbitrator, unfoldedSubjects, subject)
}

// takeMail empties the inbox, and returns its messages in the order of their arrival.
func (b *machines) takeMail() (mails []*mail.Message) {
	b.t.Helper()
	for _, file := range strings.Fields(b.sh(rig.Arbitrator, "ls -tr "+inbox)) {
		text := b.sh(rig.Arbitrator, "cd "+inbox+"; cat "+file+"; rm "+file)
		b.t.Logf("mail:\n%s", text)
		m, err := mail.ReadMessage(strings.NewReader(text))
		if err != nil {
			b.t.Fatal(err)
		}
		mails = append(mails, m)
	}
	return mails
}

// killAndAwaitMail cuts the power of a machine, and waits for a new mail.
func (b *machines) killAndAwaitMail(name, subject string) {
	b.t.Helper()
	b.takeMail()
	b.crash(name)
	began := time.Now()
	b.awaitMail(subject)
	b.t.Logf("%q arrived after %v", subject, time.Since(began).Round(time.Second))
}

// installTelegraf installs the program of test/clients/install on the arbitrator's machine, with the
// user, paths and service of Telegraf's package. Debian has no such package.
func (b *machines) installTelegraf() {
	const w = rig.Arbitrator
	b.runLocal(append(inParentMounts, "cp", filepath.Join(os.Getenv("CLIENTS_DIR"), "telegraf/bin/telegraf"), b.root(w)+"/usr/bin")...)
	b.sh(w, writeFile("/etc/telegraf/telegraf.conf", "[agent]\ninterval = '1s'\nflush_interval = '1s'"))
	b.sh(w, writeFile("/etc/systemd/system/telegraf.service", `[Unit]
After=mosquitto.service
[Service]
User=telegraf
ExecStart=/usr/bin/telegraf --config /etc/telegraf/telegraf.conf --config-directory /etc/telegraf/telegraf.d`))
	b.sh(w, "useradd -r telegraf; mkdir /etc/telegraf/telegraf.d; systemctl daemon-reload")
}

// awaitNewRows waits until a host returns, over TLS, a row that Telegraf collects from now on.
func (b *machines) awaitNewRows(name string) {
	b.t.Helper()
	query := fmt.Sprintf("SELECT UPPER('arrived') FROM plant.mem WHERE _ts > '%s' LIMIT 1", time.Now().Format(time.RFC3339Nano))
	b.awaitOutput(name, remoteSQL(name, query), "ARRIVED")
}

// remoteSQL returns a command that sends a statement to NAME.example.com, and trusts the ca.crt of its own machine.
func remoteSQL(name, statement string) string {
	return fmt.Sprintf("tnode sql -h %s.example.com --ca /etc/tnode/ca.crt --password-file <(echo '%s') -s %q", name, rig.Password, statement)
}
