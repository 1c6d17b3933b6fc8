package plan

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/commandtest"
)

// The effect of a command is part of the log format: an old log is replayed after an upgrade, and
// hosts of two versions apply the same entries during one. The behavior captured in
// testdata/*.recorded must therefore never change. The lines of such a file are
//
//	<index> <number or error code> <CRC-32 of the state after it> <header in hex> <body>
//	state <snapshot>, at the end of each cluster's log
//
// A recording is never rewritten. To add one for a new form of commands, run
//
//	go test ./mnode/plan -run TestRecord -record NAME
func TestRecordedLogReplaysIdentically(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.recorded") // the pattern is valid
	if len(files) == 0 {
		t.Fatal("no recordings in testdata")
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) { applyRecorded(t, file) })
	}
}

func applyRecorded(t *testing.T, file string) {
	log, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	v := &meta.View{}
	for line := range strings.Lines(string(log)) {
		line = strings.TrimSuffix(line, "\n")
		if state, ends := strings.CutPrefix(line, "state "); ends {
			compareSnapshot(t, v, []byte(state))
			v = &meta.View{}
			continue
		}
		field := strings.SplitN(line, " ", 5)
		var index id.Index
		fmt.Sscan(field[0], &index)
		header, err := hex.DecodeString(field[3])
		if err != nil {
			t.Fatal(err)
		}
		e, err := command.DecodeEnvelope(append(header, field[4]...))
		if err != nil {
			t.Fatalf("entry %d: %v", index, err)
		}
		r := e.Apply(v, index, 1)
		if got, want := fmt.Sprintf("%s %08x", formatResultCode(r), digest(t, v)), field[1]+" "+field[2]; got != want {
			t.Fatalf("entry %d, %+v: got %s, want %s", index, e, got, want)
		}
	}
}

// compareSnapshot checks that a recorded snapshot round-trips and matches want.
func compareSnapshot(t *testing.T, want *meta.View, snapshot []byte) {
	t.Helper()
	read, err := meta.DecodeView(snapshot)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := meta.EncodeView(read); err != nil || !bytes.Equal(again, snapshot) {
		t.Errorf("a snapshot is written as\n%s, %v, want\n%s", again, err, snapshot)
	}
	if digest(t, read) != digest(t, want) {
		t.Errorf("the log of cluster %d ends in another state than its snapshot", read.Cluster.ID)
	}
}

func formatResultCode(r meta.Result) string {
	if r.Err != nil {
		return fmt.Sprintf("0x%04X", r.Err.Code)
	}
	return fmt.Sprint(r.Number)
}

// digest returns a checksum of v without the error texts of cached results, which may change.
func digest(t *testing.T, v *meta.View) uint32 {
	t.Helper()
	v = v.Clone()
	for i, r := range v.Recent {
		if r.Result.Err != nil {
			v.Recent[i].Result.Err = &meta.Error{Code: r.Result.Err.Code}
		}
	}
	b, err := meta.EncodeView(v)
	if err != nil {
		t.Fatal(err)
	}
	return crc32.ChecksumIEEE(b)
}

var recording = flag.String("record", "", "record what commands do now, in testdata/NAME.recorded")

// TestRecord records one cluster that applies every command, three with random operations, and one for each later level.
func TestRecord(t *testing.T) {
	if *recording == "" {
		t.Skip("without -record")
	}
	f, err := os.OpenFile("testdata/"+*recording+".recorded", os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	w := newTestCluster(t, false)
	for _, c := range commandtest.All()[1:] {
		w.commit(c)
	}
	record(t, f, w.commands)
	for seed := range uint64(3) {
		c := newChaos(t, seed)
		c.run(t, seed)
		record(t, f, c.commands)
	}
	record(t, f, level4Commands(t))
	record(t, f, level5Commands(t))
	record(t, f, level6Commands(t))
	record(t, f, level7Commands(t))
	record(t, f, level8Commands(t))
}

// level4Commands returns the log of a rebuilt pair, in which the commands and fields of feature level 4 take effect.
func level4Commands(t *testing.T) []command.Envelope {
	w := newChaos(t, 0)
	bootstrap := w.commands[0].Command.(command.BootstrapCluster)
	bootstrap.File = map[string]string{"keep": "30"}
	w.commands[0].Command = bootstrap

	options := meta.DefaultOptions()
	options.Replica = 2
	options.Vgroups = 1
	mustCommit(t, w, command.CreateDatabase{Name: "plant", Options: options, Hosts: [][]id.Host{{1}}, Restored: true, BeforeHosts: true})
	mustCommit(t, w, command.CreatePipe{Name: "office", Stopped: true, Change: command.PipeChange{All: true, Hosts: []string{"b1:6041"}, User: "u", Password: "p"}})
	w.join()
	w.settle(nil)
	g := w.v.Groups[1]
	mustCommit(t, w, command.AbandonReplica{Group: g.ID, Replica: g.Members[0].Replica, UUID: g.Members[0].UUID})
	return w.commands
}

// level5Commands returns the log of a cluster that rises to feature level 5, whose commands and fields then take effect.
func level5Commands(t *testing.T) []command.Envelope {
	w := newChaos(t, 0)
	bootstrap := w.commands[0].Command.(command.BootstrapCluster)
	bootstrap.Level = level.Fourth
	w.commands[0].Command = bootstrap
	mustCommit(t, w, command.SetLevel{Level: level.Fifth})

	options := meta.DefaultOptions()
	options.Vgroups = 1
	mustCommit(t, w, command.CreateDatabase{Name: "plant", Options: options, Hosts: [][]id.Host{{1}}})
	mustCommit(t, w, command.SetSourceInterval{Database: "plant", Account: "pipe_0123456789ab_0123"})
	mustCommit(t, w, command.SetSetting{Name: conf.CertificateNames, Value: "a,db.example.com", Previous: new("")})

	tanks := sql.TableName{Database: "plant", Name: "tanks"}
	for _, name := range []string{"dropped", "kept"} {
		text := meta.SQL("CREATE ALARM " + name + " ON plant.tanks WHEN level > 90")
		mustCommit(t, w, command.CreateAlarm{Alarm: meta.Alarm{Name: name, Table: tanks, Created: t0, Text: text}})
	}
	mustCommit(t, w, command.DropAlarm{Name: "dropped"})
	return w.commands
}

// level6Commands returns the log of a cluster that rises to feature level 6 while an ordinary account owns the history of alarms.
// The fast hashes of that level are in commandtest.All.
func level6Commands(t *testing.T) []command.Envelope {
	w := newChaos(t, 0)
	bootstrap := w.commands[0].Command.(command.BootstrapCluster)
	bootstrap.Level = level.Fifth
	w.commands[0].Command = bootstrap
	w.v.Level = level.Fifth

	options := meta.DefaultOptions()
	options.Vgroups = 1
	account := command.CreateUser{Name: "ship", Hash: w.v.Users[0].Hash, Account: command.Account{CreateDB: new(true)}}
	claim := command.CreateDatabase{Name: meta.AlarmDatabase, Owner: account.Name, Options: options, Hosts: [][]id.Host{{1}}}
	mustCommit(t, w, account)
	mustCommit(t, w, claim)
	mustCommit(t, w, command.SetLevel{Level: level.Sixth})

	account.Name = "restored"
	mustCommit(t, w, command.RestoreUser{User: account, Grants: []meta.Grant{meta.OwnerGrant(meta.AlarmDatabase)}})
	w.commit(claim) // the refusal is recorded too

	alarm := meta.Alarm{Name: "full", Table: sql.TableName{Database: "plant", Name: "tanks"}, Created: t0, Stored: t0, Restored: true}
	for _, condition := range []string{"level > 90", "level SILENT FOR 5m"} {
		alarm.Text = meta.SQL("CREATE ALARM full ON plant.tanks WHEN " + condition)
		alarm.Stored = alarm.Stored.Add(time.Hour)
		mustCommit(t, w, command.CreateAlarm{Alarm: alarm, OrReplace: true})
	}
	return w.commands
}

// level7Commands returns the log of a cluster that does the same before and after it rises to feature level 7, which
// changes the effect of these commands. The new commands of that level are in commandtest.All.
func level7Commands(t *testing.T) []command.Envelope {
	w := newChaos(t, 0)
	bootstrap := w.commands[0].Command.(command.BootstrapCluster)
	bootstrap.Level = level.Sixth
	w.commands[0].Command = bootstrap
	w.v.Level = level.Sixth

	options := meta.DefaultOptions()
	options.Vgroups = 1
	create := func(name string) {
		mustCommit(t, w, command.CreateDatabase{Name: name, Options: options, Hosts: [][]id.Host{{1}}})
	}
	for i, name := range []string{"before", "after"} {
		if name == "after" {
			mustCommit(t, w, command.SetLevel{Level: level.Seventh})
		}

		create(name)
		sink := command.PipeChange{Databases: []string{name + "_later"}, Hosts: []string{name + ":6041"}, User: "u", Password: "p"}
		mustCommit(t, w, command.CreatePipe{Name: name, Change: sink})
		create(name + "_later")
		mustCommit(t, w, command.AlterPipe{Name: name, Change: command.PipeChange{Databases: []string{name}}})

		grant := meta.Grant{Database: name, Read: true}
		hash := w.v.Users[0].Hash
		mustCommit(t, w, command.CreateUser{Name: name, Hash: hash})
		mustCommit(t, w, command.GrantRights{User: name, Grant: grant})
		mustCommit(t, w, command.RevokeRights{User: name, Grant: grant})
		mustCommit(t, w, command.AlterUser{Name: name, Hash: hash, Account: command.Account{Enable: new(false)}})
		mustCommit(t, w, command.DropUser{Name: name})
		mustCommit(t, w, command.CreateUser{Name: name, Hash: hash})

		mustCommit(t, w, command.ChangeSecret{Secret: peer.Secret{9, byte(i)}})
		mustCommit(t, w, command.SetSetting{Name: conf.Invitation, Value: name})
		mustCommit(t, w, command.EndSecret{Number: w.v.Cluster.SecretNumber})

		for n := range 10 { // more than the trash holds; the refusals are recorded too
			scratch := fmt.Sprint(name, n)
			create(scratch)
			g := w.v.Groups[len(w.v.Groups)-1]
			mustCommit(t, w, command.FormGroup{Group: g.ID, Epoch: g.Epoch}) // or the database would skip the trash
			w.commit(command.DropDatabase{Name: scratch, Grace: meta.Grace{Dropped: t0.UnixMilli(), Until: t0.Add(24 * time.Hour).UnixMilli()}})
		}
	}
	return w.commands
}

// level8Commands returns the log of a pair that does the same before and after it rises to feature level 8. The new
// commands and fields of that level then take effect.
func level8Commands(t *testing.T) []command.Envelope {
	w := newChaos(t, 0)
	bootstrap := w.commands[0].Command.(command.BootstrapCluster)
	bootstrap.Level = level.Seventh
	w.commands[0].Command = bootstrap
	w.v.Level = level.Seventh
	w.join()

	options := meta.DefaultOptions()
	options.Replica = 2
	options.Vgroups = 1
	create := func(c command.CreateDatabase) {
		c.Hosts = [][]id.Host{{1, 2}}
		mustCommit(t, w, c)
		w.settle(nil)
	}
	for _, name := range []string{"before", "after"} {
		if name == "after" {
			mustCommit(t, w, command.SetLevel{Level: level.Eighth})
		}

		create(command.CreateDatabase{Name: name, Options: options})
		sink := command.PipeChange{All: true, Hosts: []string{name + ":6041"}, User: "u", Password: "p", Merge: new(true), Users: new(true)}
		mustCommit(t, w, command.CreatePipe{Name: name, Change: sink})
		create(command.CreateDatabase{Name: name + "_later", Options: options})
		mustCommit(t, w, command.AlterPipe{Name: name, Change: command.PipeChange{Merge: new(true), MergeUsers: name == "after"}})

		hash := w.v.Users[0].Hash
		mustCommit(t, w, command.CreateUser{Name: name, Hash: hash, Account: command.Account{CreateDB: new(true)}})
		mustCommit(t, w, command.AlterUser{Name: name, Account: command.Account{CreateDB: new(false)}})
		mustCommit(t, w, command.DropUser{Name: name})
	}

	mustCommit(t, w, command.CreateUser{Name: "watch", Hash: w.v.Users[0].Hash})
	ack := meta.Grant{Database: "after", Ack: true}
	mustCommit(t, w, command.GrantRights{User: "watch", Grant: ack})
	mustCommit(t, w, command.GrantRights{User: "watch", Grant: meta.Grant{Read: true, Write: true}})
	w.commit(command.RevokeRights{User: "watch", Grant: ack}) // the refusal is recorded too

	logOptions := options
	logOptions.Precision = "ns"
	create(command.CreateDatabase{Name: "change_log", Options: logOptions, Changes: sql.ChangeOptions{DiskPercent: sql.DefaultDiskPercent}})
	create(command.CreateDatabase{Name: "piped", Options: options, Sources: []id.Cluster{9}})
	mustCommit(t, w, command.SetDiskPercent{Database: "change_log", Percent: 10})
	mustCommit(t, w, command.SetChanges{Database: "after", Table: "forecast"})
	mustCommit(t, w, command.SetChanges{Database: "before"})
	mustCommit(t, w, command.NoteMerge{Database: "after"})

	// The records of a renamed database are erased under both names.
	grace := meta.Grace{Dropped: t0.UnixMilli(), Until: t0.Add(24 * time.Hour).UnixMilli()}
	mustCommit(t, w, command.DropDatabase{Name: "piped", Grace: grace})
	mustCommit(t, w, command.UndropDatabase{Name: "piped", Dropped: grace.Dropped, As: "renamed"})
	mustCommit(t, w, command.DropDatabase{Name: "renamed", Grace: grace})
	mustCommit(t, w, command.PurgeDatabase{Name: "renamed", Dropped: grace.Dropped})
	log, _ := w.v.ChangeLog()
	mustCommit(t, w, command.EndErasure{Life: log.Erasures[0]})

	mustCommit(t, w, command.NoteBlackout{Blackout: meta.Blackout{From: t0.Add(-time.Minute), Until: t0, Master: 1}})
	mustCommit(t, w, command.SucceedDnode{Stale: w.v.Dnodes[1].UUID, Successor: id.UUID{0x22}})
	w.commit(command.SucceedDnode{Stale: id.UUID{0x22}, Successor: id.UUID{0x23}}) // refused within a week
	return w.commands
}

func mustCommit(t *testing.T, w *chaos, c command.Command) {
	t.Helper()
	if r := w.commit(c); r.Err != nil {
		t.Fatalf("%+v: %v", c, r.Err)
	}
}

func record(t *testing.T, f io.Writer, commands []command.Envelope) {
	v := &meta.View{}
	for i, e := range commands {
		index := id.Index(i) + 2
		e.Request = meta.Request{Boot: 1, Seq: uint64(index)}
		b, err := e.Encode()
		if err != nil {
			t.Fatal(err)
		}
		r := e.Apply(v, index, 1)
		fmt.Fprintf(f, "%d %s %08x %x %s\n", index, formatResultCode(r), digest(t, v), b[:command.HeaderBytes], b[command.HeaderBytes:])
	}
	state, err := meta.EncodeView(v)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(f, "state %s\n", state)
}
