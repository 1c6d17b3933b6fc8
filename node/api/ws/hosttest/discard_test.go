package hosttest

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/wstest"
)

// A large batch becomes several statements. An ambiguous row in the first must not keep the others from being stored.
func TestBatchContinuesAfterDiscardedRow(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c, host := connect(t, "timezone Europe/Berlin")
		const rows, layout = 30_000, time.DateTime
		const size = uint32(len(layout))
		lengths, texts := make([]uint32, rows), []byte("2020-10-25 02:30:00")
		for i := range lengths {
			lengths[i] = size
			if i > 0 {
				texts = time.Date(2021, 1, 1, 0, 0, i, 0, time.UTC).AppendFormat(texts, layout)
			}
		}
		const varchar, vectorBytes = 8, 17 + (5+size)*rows
		values := wstest.Pack([]uint32{32 + vectorBytes, 1, 0, 1, 0, 0, 28, vectorBytes, vectorBytes, varchar, rows},
			make([]byte, rows), byte(1), lengths, size*rows, texts)

		id := expect(t, c.Prepare("INSERT INTO t (ts, n) VALUES (?, 1)"), "").StmtID
		expect(t, c.Bind(id, values), "")
		expect(t, c.Call("stmt2_exec", wstest.Args{"stmt_id": id}), "rows discarded: 1, rows stored: 29999")
		host.CheckCells("SELECT COUNT(*) FROM ms.t WHERE n = 1", "29999")
	})
}
