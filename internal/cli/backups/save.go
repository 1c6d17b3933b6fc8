package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/client"
)

// Save takes a backup of these databases, or of all, into a directory.
func (t *Tool) Save(ctx context.Context, databases []string, dir string) error {
	shards, err := t.shards(ctx, databases)
	if err != nil {
		return err
	}
	if err := prepare(dir); err != nil {
		return err
	}
	var parts []backup.Part
	for _, s := range shards {
		p, err := t.savePart(ctx, s, dir)
		if err != nil {
			return fmt.Errorf("%w; run it again with the same directory, and it goes on", err)
		}
		parts = append(parts, p)
	}
	if err := prune(dir, parts); err != nil {
		return err
	}
	err = keep(dir, wholeName, func(to io.Writer) error { return end(to, parts) })
	if err != nil {
		return err
	}
	t.saved(parts)
	return nil
}

// Stream takes a backup to a stream. If that is cut off there is nothing to go on with.
func (t *Tool) Stream(ctx context.Context, databases []string, to io.Writer) error {
	shards, err := t.shards(ctx, databases)
	if err != nil {
		return err
	}
	var parts []backup.Part
	for _, s := range shards {
		p, err := t.fetch(ctx, s, to)
		if err != nil {
			return err
		}
		t.say("%s", line(p))
		parts = append(parts, p)
	}
	if err := end(to, parts); err != nil {
		return err
	}
	t.saved(parts)
	return nil
}

func (t *Tool) saved(parts []backup.Part) {
	tables, rows := sum(parts)
	t.say("The backup is whole: %s rows of %s tables.", grouped(rows), grouped(tables))
}

func end(to io.Writer, parts []backup.Part) error {
	b, err := backup.Whole{Parts: parts, Taken: time.Now().UTC().Truncate(time.Second)}.Append(nil)
	if err != nil {
		return err
	}
	if _, err := to.Write(b); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

// shards asks which parts a backup has.
func (t *Tool) shards(ctx context.Context, databases []string) ([]backup.Shard, error) {
	answer, err := t.client.Get(ctx, "/api/v1/backup?"+url.Values{"database": databases}.Encode())
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	var list struct {
		Shards []backup.Shard `json:"shards"`
	}
	if err := json.NewDecoder(answer).Decode(&list); err != nil {
		return nil, fmt.Errorf("read what there is to back up: %w", err)
	}
	if len(list.Shards) == 0 {
		return nil, errors.New("there is no database to back up")
	}
	return list.Shards, nil
}

// partTries is how often a part begins anew because its host has gone away.
const partTries = 10

// savePart has a part in the directory, from an interrupted backup or as it is now.
func (t *Tool) savePart(ctx context.Context, s backup.Shard, dir string) (backup.Part, error) {
	if p, err := kept(filepath.Join(dir, partName(s.Group)), s); err == nil {
		t.say("%s (was there already)", line(p))
		return p, nil
	}
	for try := 1; ; try++ {
		var p backup.Part
		err := keep(dir, partName(s.Group), func(to io.Writer) (err error) {
			p, err = t.fetch(ctx, s, to)
			return err
		})
		if err == nil {
			t.say("%s", line(p))
			return p, nil
		}
		if ctx.Err() != nil || try == partTries || !errors.Is(err, errCut) {
			return p, err
		}
		t.say("%v: this part begins anew", err)
	}
}

// kept is the part in a file, if it is whole and of the same group.
func kept(name string, s backup.Shard) (backup.Part, error) {
	f, err := os.Open(name)
	if err != nil {
		return backup.Part{}, err
	}
	defer f.Close()
	p, err := readPart(f, func(backup.Part) {})
	if err == nil && (p.Shard.Group != s.Group || p.Shard.Cluster != s.Cluster || p.Shard.Database != s.Database) {
		err = errors.New("it is of another group")
	}
	return p, err
}

// errCut is a connection that has ended early.
var errCut = errors.New("the connection broke")

// fetch copies a part from a host, and checks it on the way.
func (t *Tool) fetch(ctx context.Context, s backup.Shard, to io.Writer) (backup.Part, error) {
	answer, err := t.client.Get(ctx, fmt.Sprintf("/api/v1/backup/%d", s.Group))
	if err != nil {
		var refused *client.Error
		if errors.As(err, &refused) {
			return backup.Part{}, fmt.Errorf("%s, vgroup %d: %w", s.Database, s.Group, err)
		}
		return backup.Part{}, err
	}
	defer answer.Close()
	out := &sink{to: to}
	p, err := readPart(io.TeeReader(answer, out), t.progress)
	switch {
	case out.err != nil:
		return p, fmt.Errorf("write backup: %w", out.err)
	case err != nil && ctx.Err() == nil:
		return p, fmt.Errorf("%w in vgroup %d: %w", errCut, s.Group, err)
	}
	return p, err
}

// sink remembers that it was the writer who failed.
type sink struct {
	to  io.Writer
	err error
}

// Write implements io.Writer.
func (s *sink) Write(b []byte) (int, error) {
	n, err := s.to.Write(b)
	s.err = err
	return n, err
}

// readPart reads a single part, which must be all that there is.
func readPart(from io.Reader, progress func(backup.Part)) (backup.Part, error) {
	r := backup.NewReader(from)
	for {
		_, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return r.Part(), err
		}
		progress(r.Part())
	}
	if len(r.Parts()) != 1 {
		return r.Part(), backup.ErrNotWhole
	}
	return r.Part(), nil
}
