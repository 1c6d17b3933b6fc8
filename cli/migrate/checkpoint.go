package migrate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/checkfile"
)

// This file keeps the list of copied units, as JSON in a checksummed file.

var checkpointMagic = checkfile.Magic([]byte("TMIGCP01"))

type checkpoint struct {
	Databases map[string]*copiedDatabase // by the name in the target

	path     string
	changed  bool
	nextSave time.Time
}

type copiedDatabase struct {
	Source  string            // ADDRESS/DATABASE/POLICY
	Created string            // distinguishes it from a dropped database, or one of another cluster
	Units   unitNumbers       // the number of values
	Ends    unitNumbers       `json:",omitempty"` // span.last of the units of several days
	Tables  map[string]string `json:",omitempty"` // the creation time of the super table that has those units
}

// unitNumbers holds a number for each unit, by checkpointKey and span.first. It omits zeros.
type unitNumbers map[string]map[int64]int64

func (n *unitNumbers) set(key string, first, number int64) {
	if number == 0 {
		delete((*n)[key], first)
		return
	}
	if *n == nil {
		*n = unitNumbers{}
	}
	if (*n)[key] == nil {
		(*n)[key] = map[int64]int64{}
	}
	(*n)[key][first] = number
}

// readCheckpoint returns an empty checkpoint if the file does not exist.
func readCheckpoint(path string) (*checkpoint, error) {
	c := &checkpoint{Databases: map[string]*copiedDatabase{}, path: path}
	content, err := checkfile.Read(path, checkpointMagic)
	if err == nil {
		err = c.decode(content)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read checkpoint %s: %w; remove it to copy everything again", path, err)
	}
	return c, nil
}

func (c *checkpoint) decode(content []byte) error {
	if err := json.Unmarshal(content, c); err != nil {
		return err
	}
	if c.Databases == nil {
		return checkfile.ErrCorrupt
	}
	for _, db := range c.Databases {
		if db == nil || db.Units == nil {
			return checkfile.ErrCorrupt
		}
	}
	return nil
}

// bind must precede the changes for p. It forgets the units of a database that no longer exists.
// It fails if the database has received another source, whose points could be overwritten (M4).
func (c *checkpoint) bind(s Source, p *policy) error {
	source := s.String() + "/" + p.name
	db := c.Databases[p.database]
	if db == nil || db.Created != p.created || db.Created == "" {
		c.Databases[p.database] = &copiedDatabase{Source: source, Created: p.created, Units: unitNumbers{}}
	} else if db.Source != source {
		return fmt.Errorf("database %s was copied from %q, not from %q: choose another with --database, or remove %s to merge them",
			p.database, db.Source, source, c.path)
	}
	return nil
}

// checkpointKey quotes the name, because JSON would alter invalid UTF-8.
func (m *measurement) checkpointKey() string { return strconv.Quote(m.name) }

// find returns the count and the recordedEnd of the unit that starts at first, or zeros.
func (c *checkpoint) find(m *measurement, first int64) (values, end int64) {
	db := c.Databases[m.policy.database]
	if db == nil {
		return 0, 0
	}
	key := m.checkpointKey()
	return db.Units[key][first], db.Ends[key][first]
}

// recordedEnd is zero for a unit within one day.
func recordedEnd(u unit) int64 {
	if u.withinDay() {
		return 0
	}
	return u.last
}

func (c *checkpoint) has(m *measurement, u unit) bool {
	values, end := c.find(m, u.first)
	return values == u.values && end == recordedEnd(u)
}

func (c *checkpoint) hasUnitAt(m *measurement, first int64) bool {
	values, _ := c.find(m, first)
	return values > 0
}

func (c *checkpoint) add(m *measurement, u unit) { c.set(m, u.first, u.values, recordedEnd(u)) }

func (c *checkpoint) remove(m *measurement, u unit) { c.set(m, u.first, 0, 0) }

func (c *checkpoint) set(m *measurement, first, values, end int64) {
	db, key := c.Databases[m.policy.database], m.checkpointKey()
	db.Units.set(key, first, values)
	db.Ends.set(key, first, end)
	c.changed = true
}

// tableCreated returns the last argument of bindTable for m.
func (c *checkpoint) tableCreated(m *measurement) string {
	return c.Databases[m.policy.database].Tables[m.checkpointKey()]
}

// bindTable records the creation time of the super table of m, which is empty if it does not exist. It
// forgets the units of a super table that was dropped, even if a collector has created it again.
func (c *checkpoint) bindTable(m *measurement, created string) {
	db, key := c.Databases[m.policy.database], m.checkpointKey()
	if created == "" || created != c.tableCreated(m) {
		delete(db.Units, key)
		delete(db.Ends, key)
	}
	if db.Tables == nil {
		db.Tables = map[string]string{}
	}
	db.Tables[key] = created
}

// save writes the file.
func (c *checkpoint) save() error {
	content, err := json.Marshal(c)
	if err == nil {
		err = checkfile.Write(c.path, checkpointMagic, content)
	}
	if err != nil {
		return fmt.Errorf("write checkpoint: %w; run the command in a directory that you can write to", err)
	}
	c.changed = false
	return nil
}

// savePauseFactor limits saving to 2% of the time, however large the file and slow the disk.
const savePauseFactor = 50

func (c *checkpoint) saveIfDue() error {
	began := time.Now()
	if !c.changed || began.Before(c.nextSave) {
		return nil
	}
	err := c.save()
	c.nextSave = time.Now().Add(savePauseFactor * time.Since(began))
	return err
}
