package vnode

import "bytes"

// A copy is pairs of key and value in the order of their keys (store.Dump), cut into pieces.

// pieceBytes bounds a piece of a snapshot, unless one pair is longer.
const pieceBytes = 64 << 10

func appendRecord(dst, key, value []byte) []byte {
	return appendBytes(appendBytes(dst, key), value)
}

// eachRecord calls do for every pair of a piece, and with its bytes there. Keys must rise, from
// above after.
func eachRecord(piece, after []byte, do func(key, value, whole []byte) error) error {
	for len(piece) > 0 {
		d := newDecoder(piece)
		key, value := d.bytes(), d.bytes()
		switch {
		case d.err() != nil:
			return d.err()
		case bytes.Compare(key, after) <= 0:
			return corruptf("key %.40x behind key %.40x in a copy", key, after)
		}
		if err := do(key, value, piece[:len(piece)-len(d.rest())]); err != nil {
			return err
		}
		piece, after = d.rest(), key
	}
	return nil
}
