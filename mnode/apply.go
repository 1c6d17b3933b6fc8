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

// This file holds the parts that all commands share: the Envelope and its encoding in the log
// (docs/internals/format/mnode.md), the deduplication of retried requests, and the error codes. It
// also applies BootstrapCluster, the first command of every log. Apply is deterministic: its result
// depends only on the entry and the previous View.

const (
	// maxRecentResults is the number of results cached to deduplicate retried requests. Metadata
	// changes about once a second at most and a gateway retries for 20 s, so this is far more
	// than R46 requires.
	maxRecentResults = 256
	maxUser          = 23
	maxDnodes        = 4096
	maxDatabases     = 4096
	maxGroups        = 65536
	maxUsers         = 4096
	firstVgroup      = id.Group(2)
)

// apply applies the command to v, which must be unpublished. A retried request returns its cached
// result.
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
		result = reject(CodeConflict, "the cluster is not bootstrapped yet")
	} else {
		result = e.Command.apply(v, e.At)
	}
	if e.Request != (Request{}) && !errors.Is(result.Error(), errStale) {
		v.Recent = append(v.Recent, Recent{Request: e.Request, Result: result})
		if over := len(v.Recent) - maxRecentResults; over > 0 {
			v.Recent = slices.Delete(v.Recent, 0, over)
		}
	}
	return result
}

// hasResult reports whether the result of request is cached, which makes it a retry (R46).
func (v *View) hasResult(request Request) bool {
	return slices.ContainsFunc(v.Recent, func(r Recent) bool { return r.Request == request })
}

func reject(code uint16, format string, args ...any) Result {
	return Result{Err: fail(code, format, args...)}
}

func rejectWith(err error) Result {
	if e, ok := err.(*Error); ok { //nolint:errorlint // fail returns an unwrapped *Error
		return Result{Err: e}
	}
	return reject(CodeParameter, "%v", err)
}

func (c BootstrapCluster) apply(v *View, now time.Time) Result {
	if v.Cluster.ID != 0 {
		if v.Cluster.ID == c.Cluster { // retried after a crash
			return Result{Number: uint64(c.Cluster)}
		}
		return reject(CodeConflict, "already bootstrapped as cluster %d", v.Cluster.ID)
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

// A Request identifies one request of one gateway, so that a retry returns the original result
// instead of running again (R46). The zero Request is not deduplicated.
type Request struct {
	Boot uint64
	Seq  uint64
}

// An Envelope is one log entry: a Command with its request ID and proposal time.
type Envelope struct {
	Request Request
	At      time.Time // the proposer's clock
	Command Command
}

// kind is the number of a command type in the log. Numbers are never changed or reused.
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
	// commandHeader is the size of the version, kind, boot, sequence and time fields.
	commandHeader = 1 + 1 + 8 + 8 + 8
	// MaxCommand is the maximum size of an encoded command, in bytes.
	MaxCommand = 1 << 20
)

// ErrNewer indicates that a command or a View was written by a newer version. The replica stops,
// because skipping unknown data would make it silently diverge.
var ErrNewer = errors.New("written by a newer version: upgrade this host")

// Encode returns the log encoding of e. It fails if the result exceeds MaxCommand.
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

// DecodeEnvelope decodes the output of Encode. An unknown version, command or field yields an error
// that wraps ErrNewer, so that no data is dropped silently.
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
	e.Command = c.Elem().Interface().(Command) // commands are immutable values
	if l := levelSetBy(e.Command); !level.Newest.Has(l) {
		return Envelope{}, fmt.Errorf("decode command %d: level %d: %w", b[1], l, ErrNewer)
	}
	return e, nil
}

// decodeStrict decodes b as exactly one JSON value and rejects unknown fields.
func decodeStrict(b []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected trailing data")
	}
	return nil
}

// Error codes of the SQL dialect, as returned to clients.
const (
	CodeParameter      = 0x0118 // invalid name, end point or other parameter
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
	CodeOutOfMemory    = 0x03B1 // a host has reached catalogMemory
	CodeReplica        = 0x03B7
	CodeOutOfVnodes    = 0x03BA // a host has reached supportVnodes
	CodeNoTransaction  = 0x03D1
	CodeConflict       = 0x03D3
	CodeRefused        = 0x0408 // the host is not admitted to the cluster
)

// An Error is a rejection with a code that clients understand. As the result of a command, it is
// the same on every host and means that nothing was changed.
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

// SQLCode returns the error code for clients.
func (e *Error) SQLCode() uint16 { return e.Code }

// maxEndPoint is the maximum length of an end point in bytes: a DNS name, a colon and a port.
const maxEndPoint = 255 + 6
