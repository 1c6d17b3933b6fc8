package packages

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/docs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// TestImagesFollowGuide sets up three machines as the guide to containers does, and adds an enrolment key.
// It then kills each container, and so also the master, and replaces it with a new one.
func TestImagesFollowGuide(t *testing.T) {
	e := bootEngines(t, rig.AllMachines...)
	steps := e.guide("run-in-containers")
	arbitrator, create, first, second := steps[0].lines, steps[1].lines, steps[2].lines, steps[3].lines
	e.on(rig.Arbitrator, arbitrator...)
	e.on(rig.A, create...)
	e.on(rig.B, create...)
	e.on(rig.A, first[:2]...)
	e.awaitOutput(rig.A, "docker exec tnode tnode sql -s 'SHOW DNODES'", "ready") // a reader types more slowly
	if out, err := e.try(rig.A, "docker exec tnode tnode sql -u root -s 'SHOW USERS'"); err == nil {
		t.Errorf("the default password was accepted:\n%s", out)
	}
	e.on(rig.A, first[2:]...)
	e.on(rig.B, second...)

	e.sh(rig.A, docs.Command(t, "guides/operate/packages.md#run-in-containers", "docker cp"))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(e.sh(rig.A, "cat ca.crt")))
	clients := e.clients(&tls.Config{RootCAs: roots})
	e.awaitHealthy(clients)

	key := e.sh(rig.Arbitrator, "docker exec tarbitrator tarbitrator key")
	store := regexp.MustCompile(`(echo '\S+' \|) (tnode settings .*)`).FindStringSubmatch(key)
	if store == nil || !strings.Contains(key, "now requires it") {
		t.Fatalf("tarbitrator key printed:\n%s", key)
	}
	e.on(rig.A, store[1]+" docker exec -i tnode "+store[2])

	kill := func(name string) { e.sh(name, "docker kill "+program(name)+"; docker rm -f "+program(name)) }
	start := func(name string) {
		if name == rig.Arbitrator {
			e.on(name, arbitrator[1])
		} else {
			e.on(name, create[1], "docker start tnode")
		}
	}
	e.checkFailovers(clients, kill, start)
	if again := e.sh(rig.Arbitrator, "docker exec tarbitrator tarbitrator key"); again != key {
		t.Errorf("the new container has another key:\n%s", again)
	}

	// The hosts accept an arbitrator that has lost its votes only if it still has the key.
	kill(rig.Arbitrator)
	e.sh(rig.Arbitrator, "docker volume rm votes")
	start(rig.Arbitrator)
	e.awaitOutput(rig.Arbitrator, "docker exec tarbitrator tarbitrator status", "a.example.com:6030")
	e.awaitHealthy(clients)

	for _, name := range rig.AllMachines {
		out, _ := e.try(name, "docker exec "+program(name)+" "+program(name)+" doctor") // a busy machine may cause warnings
		if !strings.Contains(out, " ok ") || strings.Contains(out, " critical ") || strings.Contains(out, "init --tls") {
			t.Errorf("doctor on %s finds a fault:\n%s", name, out)
		}
	}

	// These commands write files in the container.
	e.on(rig.A, `printf 'ts,n\n2026-01-01T00:00:00Z,1\n' | docker exec -i tnode tnode import -d d --table t -`)
	if out := e.sh(rig.A, onTerminal("docker exec -it tnode tnode sql", "exit")); strings.Contains(out, "not saved") {
		t.Errorf("tnode sql printed:\n%s", out)
	}
}

// TestImagesUnderCompose runs the guide's trial cluster, kills its master, and replaces all containers.
func TestImagesUnderCompose(t *testing.T) {
	e := bootEngines(t, rig.A)
	e.loadImages(rig.A)
	lines := e.guide("try-a-cluster-on-one-machine")[0].lines
	compose := func(command string) string { return lines[0] + "; " + command } // the first line sets a variable
	awaitSQL := func(host, statement, want string) {
		t.Helper()
		e.awaitOutput(rig.A, compose(fmt.Sprintf("docker compose exec -T %s tnode sql --format csv -s %q 2>/dev/null", host, statement)), want)
	}
	awaitPair := func(host string) {
		t.Helper()
		e.awaitOutput(rig.A, compose("docker compose exec -T "+host+" tnode status --check 2>/dev/null | cut -c1-3"), "OK")
	}

	for _, line := range lines[1:] {
		if strings.Contains(line, " exec ") {
			awaitSQL("a", "SHOW DNODES", "ready") // a reader types more slowly
		}
		e.on(rig.A, compose(line))
	}
	awaitPair("b")
	awaitSQL("a", "CREATE DATABASE IF NOT EXISTS d; CREATE TABLE IF NOT EXISTS d.t (ts TIMESTAMP, n INT); "+
		"INSERT INTO d.t VALUES ('2027-01-01', 4000); SELECT SUM(n) FROM d.t", "4000")
	awaitPair("a")

	guide := "guides/operate/packages.md#try-a-cluster-on-one-machine"
	e.on(rig.A, "docker kill now_a_1", compose(docs.Command(t, guide, "docker compose stop")))
	awaitSQL("b", "INSERT INTO d.t VALUES ('2027-01-02', 321); SELECT SUM(n) FROM d.t", "4321")

	e.on(rig.A, compose("docker compose down; docker compose up -d"))
	awaitPair("a")
	awaitSQL("a", "SELECT SUM(n) FROM d.t", "4321")
	e.sh(rig.A, compose("docker cp now_a_1:/etc/tnode/ca.crt ."))
	for _, console := range regexp.MustCompile(`https://[\w:/]+`).FindAllString(docs.Read(t, guide), -1) {
		e.awaitOutput(rig.A, "curl -sS --cacert ca.crt "+console, "<title>")
	}

	e.on(rig.A, compose(docs.Command(t, guide, "docker compose down")))
	if left := e.sh(rig.A, "docker ps -aq; docker volume ls -q"); left != "" {
		t.Errorf("these containers and volumes remain:\n%s", left)
	}
}

func (e *engines) loadImages(name string) {
	e.sh(name, "for image in *.tar; do docker load -i $image; done")
}

// TestImagesNeedVolumes checks that no command keeps data or keys where a new container would lack them.
func TestImagesNeedVolumes(t *testing.T) {
	e := bootEngines(t, rig.A)
	e.loadImages(rig.A)
	run := func(options, program, arguments string) string {
		return fmt.Sprintf("docker run --rm --network host %s %s:%s %s", options, program, e.tag, arguments)
	}
	const noVolume, config = "mount a disk or a volume", "-v config:/etc/tnode"

	e.expectRefusal(rig.A, run("", "tnode", "init --tls a.example.com"), noVolume)
	e.sh(rig.A, run(config, "tnode", "init --tls a.example.com"))
	e.expectRefusal(rig.A, run(config+":ro", "tnode", "init --tls"), "without :ro")
	e.expectRefusal(rig.A, run(config, "tnode", "join b.example.com "+strings.Repeat("b", 48)), noVolume)
	e.expectRefusal(rig.A, run(config, "tnode", "backup tonight"), noVolume)
	e.expectRefusal(rig.A, run(config, "tnode", "salvage rows.bak"), noVolume)
	e.expectRefusal(rig.A, run("-v votes:/var/lib/tarbitrator", "tarbitrator", "key"), noVolume)

	for _, program := range []string{"tnode", "tarbitrator"} {
		e.expectRefusal(rig.A, run(config, program, ""), noVolume)
		e.expectRefusal(rig.A, run(config+" --tmpfs /var/lib/"+program, program, ""), "in memory")
		if user := e.sh(rig.A, "docker inspect -f {{.Config.User}} "+program+":"+e.tag); user != "65532:65532\n" {
			t.Errorf("the image of %s runs as %q", program, user)
		}
	}
}

func TestImagesRunDemo(t *testing.T) {
	e := bootEngines(t, rig.A)
	e.loadImages(rig.A)
	e.sh(rig.A, "docker run -d --name demo --network none tnode:"+e.tag+" demo")
	e.awaitOutput(rig.A, "docker inspect -f {{.State.Status}} demo", "exited")
	if out := e.sh(rig.A, "docker logs demo"); !strings.Contains(out, "every acknowledged row is on both hosts") {
		t.Errorf("tnode demo printed:\n%s", out)
	}
}

// TestContainerUpgrade sets up containers of the previous release with a hand-written
// configuration on a read-only mount. It replaces each with one of this tree, and then enables TLS.
func TestContainerUpgrade(t *testing.T) {
	e := bootEngines(t, rig.AllMachines...)
	start := func(name, tag string) {
		options := "--network host -v /var/lib/config:/etc/tnode:ro -v rows:/var/lib/tnode"
		if name == rig.Arbitrator { // a NAS often runs containers as one of its own users
			options = "--user 1026 -p 6042:6042 -v /var/lib/votes:/var/lib/tarbitrator"
		}
		e.sh(name, fmt.Sprintf("docker run -d --name %s %s %[1]s:%[3]s", program(name), options, tag))
	}
	remove := func(name string) { e.sh(name, "docker stop -t 30 "+program(name)+"; docker rm "+program(name)) }

	for _, name := range rig.AllMachines {
		previous, err := filepath.Glob(e.artifact("packages/previous/" + imageFile(program(name), "*")))
		if err != nil || len(previous) != 1 {
			t.Fatalf("images of the previous release (make test-packages makes them): %q, %v", previous, err)
		}
		e.runLocal("cp", previous[0], filepath.Join(e.dir, name, "root/now/previous.tar"))
		e.sh(name, "docker load -i previous.tar; docker load -i "+imageFile(program(name), e.tag))

		// The image has no zone files.
		e.sh(name, `install -d -o 1026 /var/lib/votes; mkdir /var/lib/config
			printf '%s\n' 'fqdn `+name+`.example.com' 'firstEp a.example.com' 'secondEp b.example.com' 'arbitrator w.example.com' \
				'replica 2' 'defaultPassword 0' 'timezone Asia/Kolkata' >/var/lib/config/tnode.cfg`)
		start(name, imageTag(previous[0]))
	}
	e.awaitOutput(rig.B, "docker logs tnode", "PROOF")
	admit := regexp.MustCompile(`CREATE DNODE '.*?' PROOF '.*?'`).FindString(e.sh(rig.B, "docker logs tnode"))
	e.awaitOutput(rig.A, fmt.Sprintf("docker exec tnode tnode sql -s %q", admit), "Query OK")
	e.awaitOutput(rig.A, "echo "+rig.Password+" | docker exec -i tnode tnode password", "changed on all hosts")

	e.checkFailovers(e.clients(nil), remove, func(name string) { start(name, e.tag) })
	e.awaitOutput(rig.A, "docker exec tnode tnode sql -s 'SELECT TIMEZONE()'", "Asia/Kolkata")

	// The directory is root's, so only root can follow the advice of tnode doctor. The service must be able to read the new key.
	const enableTLS = "docker run --rm --network host -v /var/lib/config:/etc/tnode -v rows:/var/lib/tnode %s tnode:%s init --tls"
	e.expectRefusal(rig.A, "docker exec tnode tnode init --tls", "without :ro")
	e.expectRefusal(rig.A, fmt.Sprintf(enableTLS, "", e.tag), "as root")
	e.sh(rig.A, fmt.Sprintf(enableTLS, "--user 0", e.tag))
	e.sh(rig.A, "docker restart tnode")
	e.awaitOutput(rig.A, "curl -sS --cacert /var/lib/config/ca.crt https://a.example.com:6041/", "<title>")
}
