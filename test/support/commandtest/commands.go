// Package commandtest provides sample metadata commands for the tests of mnode and its subpackages.
package commandtest

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

const testHash = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

var (
	uuidA = id.UUID{0xa}
	uuidB = id.UUID{0xb}
	uuidW = id.UUID{0xee}
	// Start is the time in the sample commands.
	Start = time.Date(2026, 11, 21, 8, 0, 0, 0, time.UTC)
)

// All returns at least one command of each kind. The first three create a cluster of two hosts.
func All() []command.Command {
	o := meta.DefaultOptions()
	o.Replica, o.Others = 2, []meta.Option{{Name: "comp", Value: "2"}}
	return slices.Concat([]command.Command{
		command.BootstrapCluster{Cluster: 7, Name: "plant", Secret: peer.Secret{1, 2}, EndPoint: "a:6030", UUID: uuidA, Arbitrator: "w:6042", Witness: uuidW, RootHash: testHash},
		command.CreateDnode{EndPoint: "b:6030"},
		command.AdmitDnode{EndPoint: "b:6030", UUID: uuidB, Vouched: true},
		command.MoveDnode{UUID: uuidB, EndPoint: "b2:6030"},
		command.DropDnode{Dnode: 2},
		command.RemoveDnode{Dnode: 2},
		command.CreateUser{Name: "u", Hash: testHash},
		command.AlterUser{Name: "u", Hash: testHash},
		command.AlterUser{Name: "u", Hash: testHash, Default: true},
		command.AlterUser{Name: "u", Account: command.Account{Enable: new(bool), Sysinfo: new(bool), CreateDB: new(bool)}},
		command.GrantRights{User: "u", Grant: meta.Grant{Database: "demo", Table: "p1", Of: "pumps", Read: true, Write: true}},
		command.RevokeRights{User: "u", Grant: meta.Grant{Database: "demo", Read: true}},
		command.ForgetTables{Database: "demo", Tables: []string{"pumps"}},
		command.DropUser{Name: "u"},
		command.Recover{MetadataHost: 2, Replicas: []command.Renumbered{{Group: 1, From: 2, To: 1004}}},
		command.NoteFailover{Failover: meta.Failover{
			Name: consensus.Leadership{Group: 1, Term: 7}, Groups: 2, Ended: []consensus.Leadership{{Group: 1, Term: 6}}, From: 1, To: 2,
			At: Start, LastContact: Start, Cause: consensus.CauseFrozen, Mode: consensus.ModeAsync,
			Detection: 1, Vote: 2, FirstWrite: 3, StalledFor: 4, Boot: 5, OldLeaderReported: true,
		}},
		command.CreateDatabase{Name: "demo", Options: o, Hosts: slices.Repeat([][]id.Host{{1, 2}}, o.Vgroups), Owner: "u"},
		command.PlaceGroup{Group: 2, Epoch: 10, Hosts: []id.Host{1}, Unarbitrated: true},
		command.Define{Database: "demo", Table: "st", Lenient: true, Text: "CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (x INT)", First: 1},
		command.EndDefinition{Number: 1, Refusal: meta.Errorf(0x0603, "Table already exists")},
		command.DropDatabase{Name: "demo"},
		command.FormGroup{Group: 2, Epoch: 10},
		command.RemoveGroup{Group: 2, Epoch: 10},
		command.SetArbitrator{EndPoint: "w:6042", UUID: uuidW},
		command.AddMember{Group: 1, Dnode: 2, UUID: uuidB},
		command.SetVoters{Group: 1, Voters: []id.Replica{1, 2, 3}},
		command.ForgetMember{Group: 1, Replica: 3},
		command.SetArbitrator{EndPoint: "w2:6042", UUID: uuidW, Configured: "w:6042"},
		command.RestoreDnode{Dnode: 2},
		command.KeepDnode{Dnode: 2},
		command.MarkOffline{Dnode: 2, Since: Start},
		command.AlterReplica{Name: "demo", Replica: 2},
		command.ChangeSecret{Secret: peer.Secret{3, 4}},
		command.EndSecret{Number: 1},
		command.SetLevel{Level: 3},
		command.CreateDatabase{Name: "placed", Options: meta.DefaultOptions(), Hosts: [][]id.Host{{1}, {2}}},
		command.PlaceGroup{Group: 2, Epoch: 10, Hosts: []id.Host{1}},
		command.DropDatabase{Name: "placed", Grace: meta.Grace{Dropped: 5, Until: 6}},
		command.UndropDatabase{Name: "placed", Dropped: 5, As: "back"},
		command.PurgeDatabase{Name: "placed", Dropped: 5},
		command.SetLabels{Dnode: 1, Labels: meta.Labels{Site: "b", Rack: "7"}},
		command.SetBalance{Switch: meta.BalanceOff},
		command.BeginRound{Scope: meta.Scope{Leaders: true, Database: "demo", Group: 2}, Reason: "dnode 3 is empty"},
		command.MoveGroup{Group: 2, Hosts: []id.Host{1, 3}, Reason: "dnode 3 is empty", Round: 9, As: 4},
		command.EndMove{Group: 2, Number: 10, Failure: "dnode 3 is silent"},
		command.EndRound{Number: 9},
		command.Kill{Number: 9},
		command.DrainMachine{Dnode: 2},
		command.UndrainMachine{Dnode: 2},
		command.SplitDatabase{Name: "back", Vgroups: 2, Hosts: [][]id.Host{{1}, {1}}},
		command.StepSplit{Name: "back", Round: 3, To: meta.Shipping, Why: "too long"},
		command.NoteBackup{Databases: []string{"back"}},
		command.BeginComparison{},
		command.NoteComparison{
			Pass: 1, Elapsed: time.Minute, Group: 2,
			Progress:   meta.ComparisonProgress{Done: true, Table: 3, From: 4},
			Difference: meta.Difference{Replicas: [2]id.Replica{1, 2}, Table: "p1"},
		},
		command.BeginComparison{Partial: true},
		command.NoteComparison{
			Pass: 2, Group: 2,
			Progress: meta.ComparisonProgress{Scope: meta.ComparisonScope{Voter: 2, Index: 9, Since: 5, From: -1, To: 6, Round: time.Hour}},
		},
		command.NoteDrill{},
		command.SetClusterName{Name: "Plant North"},
		command.SetSetting{Name: "keep", Value: "30", Previous: new("")},
		command.AdoptFile{Host: id.UUID{1}, Values: map[string]string{"numOfMnodes": "2"}},
		command.BeginAttempt{Job: 9, Attempt: meta.Attempt{Dnode: 1, Boot: 2, Seq: 3, Part: 4}},
		command.EndAttempt{Job: 9, Attempt: meta.Attempt{Dnode: 1, Boot: 2, Seq: 3, Part: 4}, End: command.Crashed},
		command.ResumeJob{Job: 9},
		command.ForgetCrashes{Job: 9},
		command.NumberJob{},
		command.RestoreUser{User: command.CreateUser{Name: "saved", Hash: testHash}, Grants: []meta.Grant{{Read: true}}},
		command.SetMaxSilence{Database: "back", Limit: time.Minute},
		command.SetMaxBackfill{Database: "back", Limit: time.Hour},
		command.SetDefaultPolicy{Database: "back", Name: "one_year"},
		command.CreateRollup{Rollup: meta.Rollup{Name: "hourly", Owner: "root", Source: sql.TableName{Database: "back", Name: "a"}, Target: sql.TableName{Database: "back", Name: "b"}, Text: "CREATE STREAM"}},
		command.DropRollup{ID: 1},
		command.CreateAlarm{Alarm: meta.Alarm{Name: "full", Table: sql.TableName{Database: "back", Name: "a"}, Text: "CREATE ALARM"}},
		command.DropAlarm{Name: "full"},
		command.AddSources{Database: "back", Clusters: []id.Cluster{7, 8}, IfFirst: true},
		command.SetSourceInterval{Database: "back", Interval: time.Minute},
		command.ResumeSite{Source: command.SetSourceInterval{Database: "back", Interval: time.Minute}, Accounts: []string{"missing"}},
		command.SwapLease{Name: "gateway", Term: 1, Holder: lease.Holder{Session: 7, Duration: lease.MinDuration, Process: "a, pid 9", User: "root"}},
		command.ForgetTables{Database: "back", Tables: []string{"pumps"}, Grace: meta.Grace{Dropped: 5, Until: 6}},
		command.ReleaseGrants{Database: "back", Table: "pumps", Dropped: 5, Purge: true, As: "copy", Except: []string{"p1"}},
	}, pipeCommands(), []command.Command{
		command.AbandonReplica{Group: 2, Replica: 2, UUID: uuidB},
		command.CreateUser{Name: "line2", Hash: testHash, FastHash: meta.FastHash(testHash, "one")},
		command.AlterUser{Name: "line2", Hash: testHash, FastHash: meta.FastHash(testHash, "two"), Replaces: testHash},
		command.AddFastHashes{Accounts: []command.CheckedPassword{{User: "far", Hash: testHash, FastHash: meta.FastHash(testHash, "three")}}},
		command.LogOut{Token: meta.Token{
			TokenOwner: meta.TokenOwner{User: "far", Display: true}, TokenID: meta.TokenID{Expires: Start.Unix() + 3600, Nonce: 1 << 63},
		}},
		command.CreateView{Database: "back", View: meta.SQLView{Name: "daily", Query: "SELECT 1"}, Account: "root"},
		command.CreateView{Database: "back", View: meta.SQLView{Name: "net", Owner: "far", Query: "SELECT 2"}, OrReplace: true, Account: "root"},
		command.DropView{View: sql.TableName{Database: "back", Name: "daily"}, Account: "root", KeepGrants: true},
		command.SetChanges{Database: "back", Table: "forecast"},
		command.SetDiskPercent{Database: "back", Percent: 10},
		command.EndErasure{Life: meta.Life{Name: "back"}},
		command.NoteMerge{Database: "back"},
	})
}

// pipeCommands returns the pipe-related part of All.
func pipeCommands() []command.Command {
	return []command.Command{
		command.CreatePipe{Name: "ab", Lenient: true, Change: command.PipeChange{All: true, Hosts: []string{"b1:6041"}, User: "u", Password: "p", CA: new("")}},
		command.AlterPipe{Name: "ab", Change: command.PipeChange{Databases: []string{"log"}, Forwarding: new(false), Users: new(true)}},
		command.SwitchPipe{Name: "ab", Stop: true, Databases: []string{"log"}},
		command.RepairPipe{Name: "ab"},
		command.LearnSink{Name: "ab", Given: []string{"http://b1:6041"}, Known: meta.KnownSink{Cluster: 8, URLs: map[id.Host]string{2: "http://b2:6041"}}},
		command.SkipEntries{Skip: meta.Skip{Pipe: "ab", Number: 5, Database: "demo", Group: 2, Table: "t", First: 7, Last: 9, Reason: "two types", User: "root"}},
		command.SetReplicate{Database: "demo", On: true},
		command.SetSchemaOwner{Database: "demo", Owner: meta.SchemaOwner{Term: 1, Created: 2, Cluster: 8, Host: "b1:6030"}},
		command.SetReadOnly{Database: "demo", On: true},
		command.SetPlacement{Placement: meta.Placement{Primary: "b", Rules: []meta.Rule{{Dnode: 1, Site: "c", Rack: "7", Role: meta.Learner}}}},
		command.SetPrimarySite{Site: "b"},
		command.SetRole{Dnode: 2, Role: meta.Follower},
		command.BeginSwitchover{To: "b"},
		command.EndSwitchover{Number: 9, Failure: "dnode 2 is offline"},
		command.DrainSite{Site: "b", Undo: true},
		command.SetDegrade{Database: "demo", After: 15 * time.Second},
		command.InheritRestoreMark{Database: "demo", RestoreID: 9},
		command.AdoptUser{User: meta.User{Name: "far", Hash: testHash, Enabled: true, Created: Start, Grants: []meta.Grant{{Read: true}}}},
		command.DropPipe{Name: "ab", Lenient: true},
		command.Define{Database: "demo", Table: "st", Merge: []byte{1}},
		command.AlterRetention{Name: "demo", KiB: 1024},
		command.UpdateSpare{EndPoint: "w3:6042", UUID: uuidW, Retired: []peer.WitnessReplica{{Group: 2, Replica: 3}}},
		command.ImportUser{UserImport: meta.UserImport{
			User: meta.User{Name: "copy", Hash: testHash, Created: Start, Sharing: meta.Sharing{
				Removals: []meta.AccountRemoval{{Revoked: meta.Grant{Database: "demo", Write: true}, Origin: 8, Stamp: 5}},
				Password: meta.PasswordVersion{Reset: 3, Changed: 4},
			}},
			Grants: []meta.Grant{{Read: true}},
		}},
		command.ImportDrops{Dropped: []meta.DroppedUser{{Name: "copy", Identity: Start.UnixNano()}}},
		command.AcceptDatabase{Database: "demo", Created: Start, Pipe: 9},
		command.SucceedDnode{Stale: id.UUID{2}, Successor: id.UUID{0x22}},
		command.NoteBlackout{Blackout: meta.Blackout{From: Start.Add(-time.Minute), Until: Start, Master: 1}},
	}
}
