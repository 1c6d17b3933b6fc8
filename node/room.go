package node

// room is how a disk stands. As it fills, a host gives up one thing after the other, so that
// there is always room for the statements that make room (docs/decisions/0018-room.md).
type room uint8

const (
	roomAmple room = iota // or not known
	roomLow               // an operator hears of it
	roomTight             // the log kept for others goes, and the trash; stores hurry
	roomFull              // rows are refused, for every vgroup that is in sync here
	roomNone              // no entry is taken: the others go on without this host
)

// marks are the free bytes below which a disk has each kind of room.
type marks struct {
	below [roomNone + 1]uint64
	// step is what may still arrive while a measure takes effect, here and on other hosts.
	step uint64
}

// marksOf is those of a disk of a size, whose log has such segments and whose stores need
// so many bytes for their next flush and sweep.
func marksOf(size, segment, stores uint64) marks {
	const smallFiles = 16 << 20 // metadata, manifests
	m := marks{step: min(max(size/32, 16<<20), 256<<20)}
	m.below[roomNone] = smallFiles + 3*segment // one for the log, two to flush what it holds
	m.below[roomFull] = m.below[roomNone] + stores + m.step
	m.below[roomTight] = m.below[roomFull] + 3*m.step // the log takes some seconds to go
	m.below[roomLow] = max(m.below[roomTight]*3/2, size/20)
	return m
}

// ends is how much has to be free for r to be over: more than began it, so that a disk at
// the edge does not flap.
func (m marks) ends(r room) uint64 { return m.below[r] + m.below[r]/8 }

// room is how a disk stands that has so much free, and stood at was.
func (m marks) room(free uint64, was room) room {
	for r := roomNone; r > roomAmple; r-- {
		if free < m.below[r] || r <= was && free < m.ends(r) {
			return r
		}
	}
	return roomAmple
}

// forCopy is what a copy leaves free: it must not be why rows are refused.
func (m marks) forCopy() uint64 { return m.below[roomFull] + m.step }
