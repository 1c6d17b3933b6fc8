package mnode

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
)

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
