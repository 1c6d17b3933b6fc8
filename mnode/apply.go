package mnode

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

const (
	// keptAnswers is how many answers are remembered for repeated requests.
	// Metadata changes come by the second at most, and a gateway gives up after
	// 20 s, so this is far more than R46 asks for.
	keptAnswers  = 256
	maxEndPoint  = 255 + 6
	maxUser      = 23
	maxDnodes    = 4096
	maxDatabases = 4096
	maxGroups    = 65536
	maxUsers     = 4096
	firstVgroup  = id.Group(2)
)

// apply carries out one command on v, which nobody else sees.
func (e Envelope) apply(v *View, index id.Index, term id.Term) Result {
	v.Index, v.Term = index, term
	if e.Request != (Request{}) {
		for _, r := range v.Recent {
			if r.Request == e.Request {
				return r.Result
			}
		}
	}
	var result Result
	if _, first := e.Command.(BootstrapCluster); v.Cluster.ID == 0 && !first {
		result = refuse(CodeConflict, "the cluster is not bootstrapped yet")
	} else {
		result = e.Command.apply(v, e.At)
	}
	if e.Request != (Request{}) && !errors.Is(result.Error(), errStale) {
		v.Recent = append(v.Recent, Recent{Request: e.Request, Result: result})
		if over := len(v.Recent) - keptAnswers; over > 0 {
			v.Recent = slices.Delete(v.Recent, 0, over)
		}
	}
	return result
}

// answered reports whether a request is a repetition, which gets its first answer (R46).
func (v *View) answered(request Request) bool {
	return slices.ContainsFunc(v.Recent, func(r Recent) bool { return r.Request == request })
}

func refuse(code uint16, format string, args ...any) Result {
	return Result{Err: fail(code, format, args...)}
}

func refuseWith(err error) Result {
	if e, ok := err.(*Error); ok { //nolint:errorlint // made two lines above by fail, never wrapped
		return Result{Err: e}
	}
	return refuse(CodeParameter, "%v", err)
}

func (c BootstrapCluster) apply(v *View, now time.Time) Result {
	if v.Cluster.ID != 0 {
		if v.Cluster.ID == c.Cluster { // repeated after a crash
			return Result{Number: uint64(c.Cluster)}
		}
		return refuse(CodeConflict, "this is cluster %d already", v.Cluster.ID)
	}
	v.Level = c.Level
	v.Cluster = Cluster{ID: c.Cluster, Name: c.Name, Secret: c.Secret, Created: now}
	v.Arbitrator = Arbitrator{EndPoint: c.Arbitrator, UUID: c.Witness, Configured: c.Arbitrator}
	if !c.Witness.IsZero() {
		v.Arbitrator.Since = now
	}
	v.Dnodes = []Dnode{{ID: 1, EndPoint: c.EndPoint, UUID: c.UUID, Created: now}}
	v.NextDnode = 2
	v.Users = []User{{Name: "root", Hash: c.RootHash, Super: true, Enabled: true, Sysinfo: true, CreateDB: true, Default: true, Created: now}}
	founder := []Member{{Replica: 1, Dnode: 1, UUID: c.UUID, Created: now}}
	v.Groups = []Group{{
		ID: id.Mnode, State: Formed, Epoch: uint64(v.Index),
		Members: founder, Founders: slices.Clone(founder), NextReplica: 2,
	}}
	v.NextGroup = firstVgroup
	return Result{Number: uint64(c.Cluster)}
}

// Request names one request of one gateway, so that a repeated one is answered
// and not run again (R46). The zero Request is never remembered.
type Request struct {
	Boot uint64
	Seq  uint64
}

// Envelope is a Command with what the log needs to know about it.
type Envelope struct {
	Request Request
	At      time.Time // the proposer's clock
	Command Command
}

// kind is a command's number in the log: never reused, never changed.
type kind uint8

// kinds maps each number to the zero value of its command.
var kinds = map[kind]Command{
	1:  BootstrapCluster{},
	2:  CreateDnode{},
	3:  AdmitDnode{},
	4:  MoveDnode{},
	5:  DropDnode{},
	6:  RemoveDnode{},
	7:  CreateUser{},
	8:  AlterUser{},
	9:  DropUser{},
	10: CreateDatabase{},
	11: DropDatabase{},
	12: FormGroup{},
	13: RemoveGroup{},
	14: SetArbitrator{},
	15: AddMember{},
	16: SetVoters{},
	17: ForgetMember{},
	18: RestoreDnode{},
	19: KeepDnode{},
	20: MarkOffline{},
	21: AlterReplica{},
	22: GrantRights{},
	23: RevokeRights{},
	24: ForgetTables{},
	25: ChangeSecret{},
	26: EndSecret{},
	27: ReleaseGrants{},
	30: NoteFailover{},
	31: Recover{},
	40: PlaceGroup{},
	41: Define{},
	42: EndDefinition{},
	43: SetLevel{},
	44: UndropDatabase{},
	45: PurgeDatabase{},
	46: SetLabels{},
	47: MoveGroup{},
	48: EndMove{},
	49: SetBalance{},
	50: BeginRound{},
	51: EndRound{},
	52: Kill{},
	53: DrainMachine{},
	54: UndrainMachine{},
	60: SplitDatabase{},
	61: StepSplit{},
	70: CreatePipe{},
	71: AlterPipe{},
	72: SwitchPipe{},
	73: RepairPipe{},
	74: DropPipe{},
	75: SkipEntries{},
	76: SetReplicate{},
	77: LearnSink{},
	78: AdoptUser{},
	79: SetSchemaOwner{},
	80: SetReadOnly{},
	81: InheritRestoreMark{},
	85: AlterRetention{},
	95: NoteBackup{},
	96: RestoreUser{},
}

// kindOf returns the number of a command. It panics if the command is missing from kinds.
func kindOf(c Command) kind {
	for k, zero := range kinds {
		if reflect.TypeOf(zero) == reflect.TypeOf(c) {
			return k
		}
	}
	panic(fmt.Sprintf("mnode: command %T has no kind", c))
}

const (
	commandVersion = 1
	// commandHeader is version, kind, boot, sequence, time.
	commandHeader = 1 + 1 + 8 + 8 + 8
	// MaxCommand bounds one command, in bytes.
	MaxCommand = 1 << 20
)

// ErrNewer says that a command or a state was written by a newer version. A replica
// that skipped what it does not know would silently differ from the others, so it
// stops instead.
var ErrNewer = errors.New("a newer version wrote it: upgrade this host")

// Encode returns the bytes that go into the log.
func (e Envelope) Encode() ([]byte, error) {
	body, err := json.Marshal(e.Command)
	if err != nil {
		return nil, fmt.Errorf("encode command %d: %w", kindOf(e.Command), err)
	}
	if len(body) > MaxCommand-commandHeader {
		return nil, fail(CodeParameter, "statement too large: %d bytes of metadata, at most %d", len(body), MaxCommand)
	}
	b := make([]byte, 0, commandHeader+len(body))
	b = append(b, commandVersion, byte(kindOf(e.Command)))
	b = binary.LittleEndian.AppendUint64(b, e.Request.Boot)
	b = binary.LittleEndian.AppendUint64(b, e.Request.Seq)
	b = binary.LittleEndian.AppendUint64(b, uint64(e.At.UnixNano()))
	return append(b, body...), nil
}

// DecodeEnvelope reads what Encode wrote. A field that it does not know is an
// error: it must not be lost silently.
func DecodeEnvelope(b []byte) (Envelope, error) {
	if len(b) < commandHeader || len(b) > MaxCommand {
		return Envelope{}, fmt.Errorf("decode command: %d bytes, want %d to %d", len(b), commandHeader, MaxCommand)
	}
	if b[0] != commandVersion {
		return Envelope{}, fmt.Errorf("decode command: version %d: %w", b[0], ErrNewer)
	}
	zero, ok := kinds[kind(b[1])]
	if !ok {
		return Envelope{}, fmt.Errorf("decode command: kind %d: %w", b[1], ErrNewer)
	}
	e := Envelope{
		Request: Request{Boot: binary.LittleEndian.Uint64(b[2:]), Seq: binary.LittleEndian.Uint64(b[10:])},
		At:      time.Unix(0, int64(binary.LittleEndian.Uint64(b[18:]))).UTC(),
	}
	c := reflect.New(reflect.TypeOf(zero))
	if err := decodeStrict(b[commandHeader:], c.Interface()); err != nil {
		return Envelope{}, fmt.Errorf("decode command %d: %w: %w", b[1], err, ErrNewer)
	}
	e.Command = c.Elem().Interface().(Command) // by value: a command is not changed
	if l := sets(e.Command); !level.Newest.Has(l) {
		return Envelope{}, fmt.Errorf("decode command %d: level %d: %w", b[1], l, ErrNewer)
	}
	return e, nil
}

// decodeStrict reads one JSON value, the whole of b, without unknown fields.
func decodeStrict(b []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("bytes after the end")
	}
	return nil
}

// The codes that clients of the SQL dialect know.
const (
	CodeParameter      = 0x0118 // a name or an end point that can't be one
	CodeDnodeExists    = 0x0330
	CodeNoDnode        = 0x0331
	CodeNoVgroup       = 0x0332
	CodeMnodeMaster    = 0x0333
	CodeOutOfDnodes    = 0x0334
	CodeUserExists     = 0x0350
	CodeInvalidUser    = 0x0351
	CodeInvalidPass    = 0x0352
	CodeAuthFailure    = 0x0357
	CodeDatabaseExists = 0x0381
	CodeOptions        = 0x0382
	CodeNoDatabase     = 0x0388
	CodeCreating       = 0x0396
	CodeOutOfMemory    = 0x03B1 // a host is at its catalogMemory
	CodeReplica        = 0x03B7
	CodeOutOfVnodes    = 0x03BA // a host is at its supportVnodes
	CodeNoTransaction  = 0x03D1
	CodeConflict       = 0x03D3
	CodeRefused        = 0x0408 // this host is not let in
)

// Error is a refusal that a client understands. It is a result of a command,
// the same on every host, and says that nothing was changed.
type Error struct {
	Code uint16
	Text string
}

func (e *Error) Error() string { return e.Text }

// Is makes errors.Is compare codes.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

func fail(code uint16, format string, args ...any) *Error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

// SQLCode is the number that clients know the refusal by.
func (e *Error) SQLCode() uint16 { return e.Code }
