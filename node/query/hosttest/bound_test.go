package hosttest

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// boundValues has, for each type, a value as a literal and as a driver binds it, and a close neighbour.
var boundValues = []struct {
	declaration, literal, neighbour string
	boundAs                         col.Type
	bound                           any
}{
	{"FLOAT", "0.1", "0.10000001", col.TypeFloat, float32(0.1)},
	{"FLOAT", "3.14159265", "3.141593", col.TypeDouble, 3.14159265},
	{"FLOAT", "0.7", "0.6999999", col.TypeDouble, float64(float32(0.7))},
	{"DOUBLE", "0.1", "0.10000000000000002", col.TypeDouble, 0.1},
	{"TINYINT", "-128", "-127", col.TypeTinyInt, int8(-128)},
	{"BIGINT", "9007199254740993.0", "9007199254740992", col.TypeBigInt, int64(1<<53 + 1)},
	{"BIGINT", "4611686018427387904", "4611686018427387905", col.TypeDouble, float64(1 << 62)},
	{"BIGINT UNSIGNED", "'18446744073709551615'", "18446744073709551614", col.TypeUBigInt, uint64(1<<64 - 1)},
	{"BOOL", "'true'", "false", col.TypeBool, true},
	{"TIMESTAMP", "'2026-03-01 08:00:00+02'", "1772344800001", col.TypeTimestamp, int64(1772344800000)},
	{"NCHAR(9)", `'ö''\\'`, "'ö'", col.TypeNChar, []byte(`ö'\`)},
	{"VARBINARY(9)", `'\x00ff'`, `'\x00'`, col.TypeVarBinary, []byte{0, 255}},
}

// TestBoundEqualsLiteral checks that a bound parameter instead of a literal does not change a result,
// and that both find exactly the row that they have stored. One of the two hosts forwards each fragment.
func TestBoundEqualsLiteral(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		pair := testhost.StartPair(t)
		pair.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 1 KEEP 36500")
		for h, host := range pair.Hosts {
			conn := wstest.Login(t, host.HTTP, "root", "taosdata")
			for i, v := range sample.From(t, boundValues) {
				table := fmt.Sprintf("d.s%d_%d", h, i)
				expand := strings.NewReplacer("$type", v.declaration, "$t", table, "$other", v.neighbour).Replace
				withLiteral := func(text string) []byte {
					text = strings.ReplaceAll(expand(text), "?", v.literal)
					return readBlocks(t, conn, text, conn.Query(0, text))
				}
				withBound := func(text string) []byte {
					text = expand(text)
					return readBlocks(t, conn, text, execBound(conn, text, v.boundAs, wstest.Pack(v.bound)))
				}
				withLiteral("CREATE STABLE $t (ts TIMESTAMP, n INT, v $type) TAGS (g $type)")
				withLiteral("INSERT INTO $t_a USING $t TAGS (?) VALUES (1, 1, ?) $t_b USING $t TAGS ($other) VALUES (2, 2, $other)")
				withBound("INSERT INTO $t_a VALUES (3, 1, ?)")
				rowsWhere := func(condition string) string { return "SELECT ts FROM $t WHERE " + condition + " ORDER BY ts" }
				for _, c := range [][2]string{
					{"# = ?", "n = 1"}, {"? = #", "n = 1"}, {"# <> ?", "n = 2"}, {"# IN (?)", "n = 1"}, {"# NOT IN (?)", "n = 2"},
					{"# BETWEEN ? AND ?", "n = 1"}, {"# < ? OR # > ?", "n = 2"}, {"CASE # WHEN ? THEN true END", "n = 1"},
				} {
					want := withLiteral(rowsWhere(c[1]))
					for _, operand := range []string{"v", "g"} {
						text := rowsWhere(strings.ReplaceAll(c[0], "#", operand))
						if literal, bound := withLiteral(text), withBound(text); !bytes.Equal(literal, want) || !bytes.Equal(bound, want) {
							t.Errorf("%s %s: %s:\nliteral %x\nbound   %x\nwant    %x", v.declaration, v.literal, text, literal, bound, want)
						}
					}
				}
				if v.boundAs == col.TypeFloat || v.boundAs == col.TypeTimestamp {
					if !bytes.Equal(withBound("SELECT ? FROM $t_a"), withLiteral("SELECT v FROM $t_a")) {
						t.Errorf("a bound %s has lost its type", v.boundAs)
					}
				}
				want := withLiteral(rowsWhere("n = 2"))
				withBound("DELETE FROM $t WHERE g = ?")
				if got := withLiteral(rowsWhere("true")); !bytes.Equal(got, want) {
					t.Errorf("%s %s: DELETE left %x, want %x", v.declaration, v.literal, got, want)
				}
			}
		}
	})
}

// execBound runs a statement with the same value for all its placeholders.
func execBound(conn wstest.Conn, text string, typ col.Type, value []byte) wstest.Response {
	size := uint32(len(value))
	count := strings.Count(text, "?")
	vectors := bytes.Repeat(wstest.Pack([]uint32{22 + size, uint32(typ), 1}, []byte{0, 1}, size, size, value), count)
	length := uint32(len(vectors))
	id := conn.Prepare(text).StmtID
	statement := wstest.Args{"stmt_id": id}
	defer conn.Call("stmt2_close", statement)
	conn.Bind(id, wstest.Pack([]uint32{32 + length, 1, 0, uint32(count), 0, 0, 28, length}, vectors))
	if r := conn.Call("stmt2_exec", statement); r.Code != 0 || !readOnly.MatchString(text) {
		return r
	}
	return conn.Call("stmt2_result", statement)
}

// readBlocks returns the encoded types and rows of a result.
func readBlocks(t *testing.T, conn wstest.Conn, text string, r wstest.Response) (blocks []byte) {
	t.Helper()
	id := r.ID
	for more := readOnly.MatchString(text); more && r.Code == 0; more = r.Block != nil {
		r = conn.Fetch(id)
		blocks = append(blocks, r.Block...)
	}
	if r.Code != 0 {
		t.Fatalf("%s: %s", text, r.Message)
	}
	return blocks
}
