// Package wstest is a minimal client of TDengine's WebSocket protocol, for tests. It shares no code
// with the server.
package wstest

import (
	"encoding/binary"
	"encoding/json"
	"strings"
	"testing"

	"github.com/coder/websocket"
)

// LoginID is the request ID of a login. Slightly larger IDs look like those that a driver generates.
const LoginID uint64 = 0x7abc << 48

// Args are the arguments of a text request.
type Args map[string]any

// Response holds the fields of any response.
type Response struct {
	Code         int
	Message      string
	ID           uint64
	ReqID        uint64 `json:"req_id"`
	StmtID       uint64 `json:"stmt_id"`
	ResultID     uint64 `json:"result_id"`
	AffectedRows int    `json:"affected_rows"`
	Fields       []Field
	Completed    bool
	Rows         int
	NumFields    int    `json:"num_fields"`
	NumParams    int    `json:"num_params"`
	DataType     int    `json:"data_type"`
	IsInsert     bool   `json:"is_insert"`
	Block        []byte // of a fetch; nil at the end
}

// Field describes a placeholder.
type Field struct {
	Name      string
	Type      int `json:"field_type"`
	Precision int
}

// Closed is the Code of a Response if the connection was closed instead.
const Closed = -1

// Conn is a connection that is closed when its test ends.
type Conn struct {
	*websocket.Conn
	t testing.TB
}

// Dial connects to host:port.
func Dial(t testing.TB, address string) Conn {
	t.Helper()
	socket, _, err := websocket.Dial(t.Context(), "ws://"+address+"/ws", nil)
	if err != nil {
		t.Fatal(err)
	}
	socket.SetReadLimit(-1)
	t.Cleanup(func() { _ = socket.CloseNow() })
	return Conn{socket, t}
}

// Login connects and logs in.
func Login(t testing.TB, address, user, password string) Conn {
	t.Helper()
	c := Dial(t, address)
	if r := c.Call("conn", Args{"req_id": LoginID, "user": user, "password": password}); r.Code != 0 {
		t.Fatalf("login of %s: %s", user, r.Message)
	}
	return c
}

// Call sends a text request and returns the response.
func (c Conn) Call(action string, args Args) Response {
	text, _ := json.Marshal(Args{"action": action, "args": args})
	_ = c.Write(c.t.Context(), websocket.MessageText, text) // Receive reports a closed connection
	return c.Receive()
}

// Query runs a statement.
func (c Conn) Query(requestID uint64, statement string) Response {
	return c.callBinary(Pack([]uint64{requestID, 0, 6}, uint16(1), uint32(len(statement)), []byte(statement)))
}

// Fetch returns the next block of a result.
func (c Conn) Fetch(id uint64) Response { return c.callBinary(Pack([]uint64{0, id, 7}, uint16(1))) }

// Prepare creates and prepares a statement.
func (c Conn) Prepare(statement string) Response {
	return c.Call("stmt2_prepare", Args{"stmt_id": c.Call("stmt2_init", nil).StmtID, "sql": statement})
}

// Bind binds values to a statement.
func (c Conn) Bind(id uint64, values []byte) Response {
	return c.callBinary(Pack([]uint64{0, id, 9}, uint16(1), int32(-1), values))
}

// BigInts encodes values for a statement that has one placeholder.
func BigInts(values ...int64) []byte { return vector(5, values) }

// Timestamps is like BigInts for the type TIMESTAMP.
func Timestamps(values ...int64) []byte { return vector(9, values) }

func vector(typ uint32, values []int64) []byte {
	n := uint32(len(values))
	return Pack([]uint32{49 + 9*n, 1, 0, 1, 0, 0, 28, 17 + 9*n, 17 + 9*n, typ, n}, make([]byte, n+1), 8*n, values)
}

// BindBlock binds a raw block to a statement of the older API.
func (c Conn) BindBlock(id uint64, block []byte) Response {
	return c.callBinary(Pack([]uint64{0, id, 2}, block))
}

// BigIntBlock encodes a raw block with one column.
func BigIntBlock(values ...int64) []byte {
	n := uint32(len(values))
	return Pack([]uint32{1, 0, n, 1, 0, 0, 0}, byte(5), []uint32{8, 8 * n}, make([]byte, (n+7)/8), values)
}

// Pack concatenates the little-endian encodings of fixed-size values and of slices of them.
func Pack(values ...any) (b []byte) {
	for _, v := range values {
		b, _ = binary.Append(b, binary.LittleEndian, v)
	}
	return b
}

func (c Conn) callBinary(request []byte) Response {
	_ = c.Write(c.t.Context(), websocket.MessageBinary, request) // Receive reports a closed connection
	return c.Receive()
}

// Receive waits for a response, or for the end of the connection.
func (c Conn) Receive() (r Response) {
	kind, b, err := c.Read(c.t.Context())
	if err != nil {
		return Response{Code: Closed, Message: err.Error()}
	}
	if kind == websocket.MessageText {
		if err := json.Unmarshal(b, &r); err != nil {
			c.t.Error(err)
		}
		return r
	}
	n := binary.LittleEndian.Uint32(b[38:])
	r.Code, r.Message = int(binary.LittleEndian.Uint32(b[34:])), string(b[42:42+n])
	if b[50+n] == 0 {
		r.Block = b[55+n:]
	}
	return r
}

// Expect returns r. It fails the test unless r is an error that contains message, or a success if message is empty.
func Expect(t testing.TB, r Response, message string) Response {
	t.Helper()
	if (r.Code == 0) != (message == "") || !strings.Contains(r.Message, message) {
		t.Fatalf("got %#x %q, want %q", r.Code, r.Message, message)
	}
	return r
}
