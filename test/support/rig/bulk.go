package rig

import (
	"fmt"
	"math/rand/v2"
)

// The shape of the large rows that are used to fill a disk.
const (
	BulkColumns  = " (ts TIMESTAMP, noise VARCHAR(4000))"
	BulkRows     = 100  // rows per statement
	BulkRowBytes = 4000 // random letters, which a block stores uncompressed
)

// BulkInsert returns an INSERT of BulkRows such rows, with consecutive timestamps that start at
// first. The result is deterministic.
func BulkInsert(table string, first int64) string {
	const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
	random := rand.NewPCG(uint64(first), 0)
	text := fmt.Appendf(make([]byte, 0, BulkRows*(BulkRowBytes+32)), "INSERT INTO %s VALUES", table)
	for i := range int64(BulkRows) {
		text = fmt.Appendf(text, " (%d, '", first+i)
		for range BulkRowBytes {
			text = append(text, letters[random.Uint64()%64])
		}
		text = append(text, "')"...)
	}
	return string(text)
}
