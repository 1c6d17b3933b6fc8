package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path/filepath"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
)

// Save takes a backup of these databases, or of all, into a directory. base is an earlier one
// whose unchanged days it shares, or empty.
func (t *Tool) Save(ctx context.Context, databases []string, dir, base string) error {
	if base != "" && !isThere(filepath.Join(base, wholeName)) {
		return fmt.Errorf("%s is not the directory of a whole backup: name one with --base, or leave that out", base)
	}
	shards, err := t.shards(ctx, databases)
	if err != nil {
		return err
	}
	lock, err := claim(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := checkUnused(dir); err != nil {
		return err
	}
	var parts []backup.Part
	for _, s := range shards {
		p, err := t.saveGroup(ctx, s, dir, base)
		if err != nil {
			return fmt.Errorf("%s, vgroup %d: %w; run the same command again, and it goes on", s.Database, s.Group, err)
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
		p, err := t.fetch(ctx, s, nil, func(_ string, write func(io.Writer) error) error { return write(to) })
		if err != nil {
			return fmt.Errorf("%s, vgroup %d: %w", s.Database, s.Group, err)
		}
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

// partTries is how often a vgroup is asked for because its host has gone away.
const partTries = 10

// saveGroup puts a vgroup into a directory as it is now. Only the days that neither the
// directory nor the base has are sent.
func (t *Tool) saveGroup(ctx context.Context, s backup.Shard, dir, base string) (backup.Part, error) {
	if base != "" {
		if err := t.inherit(ctx, dir, base, s.Group); err != nil {
			return backup.Part{}, err
		}
	}
	for try := 1; ; try++ {
		there, err := t.soundDays(ctx, dir, s.Group)
		if err != nil {
			return backup.Part{}, err
		}
		p, err := t.fetch(ctx, s, there, func(name string, write func(io.Writer) error) error { return keep(dir, name, write) })
		if ctx.Err() != nil {
			return p, context.Cause(ctx)
		}
		if try == partTries || !errors.Is(err, errCut) {
			return p, err
		}
		t.say("%s, vgroup %d: %v; asking again", s.Database, s.Group, err)
	}
}
