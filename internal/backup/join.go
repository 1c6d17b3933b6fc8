package backup

// This file merges small frames of rows into larger ones during a restore. A backup has at least
// one frame for each day, and a restore sends one request for each frame.

// smallFrameBytes is the payload size below which a Joiner merges frames.
const smallFrameBytes = 8 << 10

// Joiner merges small frames of rows. It keeps the order of all frames. The caller must call Flush
// after the last one. It is not safe for concurrent use.
type Joiner struct {
	emit    func(Frame) error
	pending *frameBuilder // collects the buffered rows into one compressed frame
}

// NewJoiner returns a Joiner that passes frames on to emit.
func NewJoiner(emit func(Frame) error) *Joiner { return &Joiner{emit, newFrameBuilder()} }

// Add buffers or emits the next frame, which may be of any kind.
// It buffers only small frames that continue earlier tables and begin no new one.
func (j *Joiner) Add(f Frame) error {
	c, compressed, err := f.split()
	if err != nil || len(f.Payload) >= smallFrameBytes || c.tables > 0 {
		if err := j.Flush(); err != nil {
			return err
		}
		return j.emit(f)
	}
	raw, err := inflate(compressed)
	if err == nil && !j.pending.hasRoom(len(raw), c) {
		err = j.Flush()
	}
	if err == nil {
		j.pending.add(raw, c)
	}
	return err
}

// Flush emits the buffered rows, if there are any.
func (j *Joiner) Flush() error {
	if j.pending.rawBytes == 0 {
		return nil
	}
	f, err := j.pending.finishFrame()
	if err != nil {
		return err
	}
	return j.emit(f)
}
