package packages

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/load"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

const (
	playbookTimeout = 10 * time.Minute
	grafanaPassword = `Anker-7 'ü" \n`
	collectorFile   = "/etc/telegraf/telegraf.d/tnode.conf"
)

// TestPlaybook runs examples/ansible on w, which reaches all machines with SSH. The first run fails at the
// first backup, and the second completes the site. Further runs must change only what was lost.
func TestPlaybook(t *testing.T) {
	const w = rig.Arbitrator
	b := boot(t)
	b.prepareAnsible()

	b.sh(rig.A, "umount /mnt/nas")
	if out, err := b.runPlaybook(); err == nil || !strings.Contains(out, "/mnt/nas is not mounted") {
		t.Fatalf("without the share: %v, want its error:\n%s", err, out)
	}
	b.sh(rig.A, "mount /mnt/nas")
	b.mustRunPlaybook()
	b.checkSiteOfPlaybook()

	// Telegraf stays frozen across a restart, so that SHOW SENDERS has no recent write of it.
	clients := b.clients(b.trusted())
	b.sh(w, "systemctl kill --signal=STOP telegraf")
	for _, name := range dataHosts {
		b.sh(name, "systemctl restart tnoded")
		b.awaitHealthy(clients)
	}
	must(t, clients, "CREATE TABLE plant.t (ts TIMESTAMP, n BIGINT)")
	b.takeMail()
	before, writer := b.siteState(), load.Start(t, clients, "plant.t")
	if out := b.mustRunPlaybook(); strings.Count(out, " changed=0 ") != len(rig.AllMachines) {
		t.Errorf("the repeated run reports a change:\n%s", out)
	}
	writer.Check()
	if after := b.siteState(); after != before {
		t.Errorf("the repeated run has changed the site from\n%s\nto\n%s", before, after)
	}
	if mails := b.takeMail(); len(mails) > 0 {
		t.Errorf("the repeated run has sent %d mails", len(mails))
	}
	b.sh(w, "systemctl kill --signal=CONT telegraf")
	b.awaitNewRows(rig.A)

	// A Telegraf whose file is lost keeps its login, until the inventory names another account.
	b.sh(w, "truncate -s 0 "+collectorFile)
	if out, err := b.runPlaybook(); err == nil || !strings.Contains(out, "another account") {
		t.Errorf("without the collector's file: %v, want the remedy:\n%s", err, out)
	}
	b.awaitNewRows(rig.B)
	b.sh(w, "sed -i s/line2/line2b/ inventory.yml")
	b.mustRunPlaybook()
	must(t, clients, "DROP USER line2")
	b.awaitNewRows(rig.B)

	// What a repair has switched off stays off.
	b.sh(rig.A, "tnode backup schedule --off")
	b.sh(rig.B, "systemctl disable --now tnoded")
	if out := b.mustRunPlaybook(); strings.Count(out, " changed=0 ") != len(rig.AllMachines) {
		t.Errorf("the run during a repair reports a change:\n%s", out)
	}
	b.sh(rig.B, "systemctl enable --now tnoded")
	b.awaitHealthy(clients)

	// A failure of the command leaves the file alone.
	file := b.sh(w, "cat "+collectorFile)
	must(t, clients, "GRANT READ ON plant.* TO line2b")
	if out, err := b.runPlaybook(); err == nil || !strings.Contains(out, "choose another name") || b.sh(w, "cat "+collectorFile) != file {
		t.Errorf("after a failure of tnode collector add: %v, want its error and the same file:\n%s", err, out)
	}
}

// prepareAnsible does what packages.md#install-with-ansible asks for before its command.
func (b *machines) prepareAnsible() {
	const w = rig.Arbitrator
	trustMailServer := b.startMailServer()
	b.installTelegraf()

	key := b.sh(w, "ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519; cat /root/.ssh/id_ed25519.pub")
	b.sh(w, writeFile("/root/.ssh/config", "User admin\nStrictHostKeyChecking accept-new"))
	for _, name := range rig.AllMachines {
		b.sh(name, trustMailServer+"useradd -m -p '*' admin")
		b.sh(name, writeFile("/home/admin/.ssh/authorized_keys", key)+writeFile("/etc/sudoers.d/admin", "admin ALL=(ALL) NOPASSWD: ALL"))
		b.sh(name, "echo "+allowVolatile+" >>/etc/environment; systemctl start ssh")
	}

	for _, file := range []string{"site.yml", "inventory.yml"} {
		b.sh(w, writeFile(file, string(read(b.t, "../../examples/ansible/"+file))))
	}
	b.sh(w, writeFile("secrets.yml", fmt.Sprintf("{root_password: %q, mail_password: %[1]q, grafana_password: %q}", rig.Password, grafanaPassword)))
}

// secrets matches the passwords of the test, generated passwords and invitations.
var secrets = regexp.MustCompile(regexp.QuoteMeta(rig.Password) + `|Anker-7|tnode_[A-Za-z2-7]{26}|[a-z2-7]{48}`)

// runPlaybook runs the command of the guide. No secret may appear in the output, even with -vvv, or in a journal.
func (b *machines) runPlaybook() (string, error) {
	b.t.Helper()
	command := strings.TrimSpace(b.page("guides/operate/packages.md#install-with-ansible")[0].lines[0])
	out, err := b.tryFor(playbookTimeout, rig.Arbitrator, "ANSIBLE_VERBOSITY=3 ANSIBLE_PIPELINING=1 "+command)

	logs := out
	for _, name := range rig.AllMachines {
		logs += b.sh(name, "journalctl -o cat | grep '^Invoked with'")
	}
	recoveryKey, _ := b.try(rig.Arbitrator, "cat a.example.com.recovery-key") // or an error, which no log has
	if found := secrets.FindString(logs); found != "" || strings.Contains(logs, strings.TrimSpace(recoveryKey)) {
		b.t.Errorf("the output or a journal has the recovery key or the secret %q", found)
	}
	return out, err
}

func (b *machines) mustRunPlaybook() string {
	b.t.Helper()
	out, err := b.runPlaybook()
	if err != nil {
		b.t.Fatalf("ansible-playbook: %v\n%s", err, out)
	}
	return out
}

// checkSiteOfPlaybook uses everything that the playbook has set up.
func (b *machines) checkSiteOfPlaybook() {
	for _, sender := range []string{"dnode 1", "dnode 2", "arbitrator"} {
		b.awaitMail("test: alerts from " + sender)
	}
	b.awaitNewRows(rig.B)
	b.awaitOutput(rig.B, "tnode backup verify /mnt/nas && echo verified", "verified")
	b.sh(rig.A, "tnode sql -s 'SHOW ALARM RULES' | grep low_memory")

	b.sh(rig.A, writeFile("password", grafanaPassword)+
		"tnode sql -h b.example.com --ca /etc/tnode/ca.crt -u grafana --password-file password -s 'SELECT COUNT(*) FROM plant.mem'")
	b.sh(rig.A, writeFile("key", b.sh(rig.Arbitrator, "cat a.example.com.recovery-key"))+"tnode restore --users --recovery-key key /mnt/nas")
}

// siteState describes the processes, files and backups of all machines.
func (b *machines) siteState() (state string) {
	for _, name := range rig.AllMachines {
		state += b.process(name) + b.sh(name, "find /etc/"+program(name)+" /mnt/nas -name '*probe*' -prune -o -type f -printf '%p %i\n' | sort")
	}
	return state + b.sh(rig.Arbitrator, "md5sum "+collectorFile+" *.recovery-key; systemctl show -p InvocationID telegraf")
}
