package schemaless

import (
	"crypto/md5"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file maps series to tables, and keys to SQL names. The mapping is part of the data format:
// after a change, existing series would continue in new tables.

// Series is the child table of a series. The names of the super table and the tags need not be valid in SQL.
type Series struct {
	SuperTable string
	Table      string // from TableName
	TagNames   []string
	TagValues  []sql.Value // of a text type
}

// A Label is a tag of the line protocol, or a label of Prometheus.
type Label struct{ Name, Value string }

var separatorEscaper = strings.NewReplacer(`\`, `\\`, `,`, `\,`, `=`, `\=`)

// TableName sorts labels, and returns "t_" and the MD5 of "measurement,k1=v1,k2=v2", as TDengine
// does. The measurement may be empty. Separators within names and values are escaped, so distinct
// series have distinct texts. TableName fails for a repeated label and for invalid UTF-8.
func TableName(measurement string, labels []Label) (string, error) {
	slices.SortFunc(labels, func(a, b Label) int { return strings.Compare(a.Name, b.Name) })
	text := append(make([]byte, 0, 512), separatorEscaper.Replace(measurement)...)
	for i, l := range labels {
		if i > 0 && l.Name == labels[i-1].Name {
			return "", fmt.Errorf("key %.64q appears twice", l.Name)
		}
		if len(text) > 0 {
			text = append(text, ',')
		}
		text = append(append(text, separatorEscaper.Replace(l.Name)...), '=')
		text = append(text, separatorEscaper.Replace(l.Value)...)
	}
	if !utf8.Valid(text) {
		return "", fmt.Errorf("series %.100q is not valid UTF-8", string(text))
	}
	sum := md5.Sum(text)
	return "t_" + hex.EncodeToString(sum[:]), nil
}

const (
	maxColumnNameBytes = 64
	maxKeyBytes        = 32 << 10
	maxTagValueBytes   = catalog.MaxTagBytes - 8*catalog.MaxTags // a vnode adds 8 bytes for each tag of the super table
)

// sqlName replaces the dots in key. If key is too long, it replaces the end with a hash of the whole.
func sqlName(key string, maxBytes int) string {
	name := strings.ReplaceAll(key, ".", "_")
	if len(name) <= maxBytes {
		return name
	}
	sum := md5.Sum([]byte(key))
	suffix := "_" + hex.EncodeToString(sum[:8])
	return sql.Truncate(name, maxBytes-len(suffix)) + suffix
}

// columnName returns the name of a column or tag. It must not hide the pseudo column tbname.
func columnName(key string) string {
	if key == "tbname" {
		return key + "_"
	}
	return sqlName(key, maxColumnNameBytes)
}

// checkColumnNames returns an error if a name is invalid or repeated.
func checkColumnNames(names []string) error {
	sorted := slices.Clone(names)
	slices.Sort(sorted)
	for i, name := range sorted {
		if err := sql.CheckColumnName(name); err != nil {
			return err
		}
		if i > 0 && name == sorted[i-1] {
			return fmt.Errorf("two keys map to the name %q", name)
		}
	}
	return nil
}

// resolve returns the series of a key, with valid SQL names.
func (p *Protocol) resolve(key string) (Series, error) {
	s, err := p.ParseSeries(key)
	if err != nil {
		return s, err
	}
	size := 0
	for i, name := range s.TagNames {
		s.TagNames[i] = columnName(name)
		size += len(s.TagValues[i].Text)
	}
	if len(s.TagNames) > catalog.MaxTags || size > maxTagValueBytes {
		return s, fmt.Errorf("%d tags with %d bytes exceed the limit of %d tags and %d bytes", len(s.TagNames), size, catalog.MaxTags, maxTagValueBytes)
	}
	s.SuperTable = sqlName(s.SuperTable, catalog.MaxNameBytes)
	if err := sql.CheckTableName(s.SuperTable); err != nil {
		return s, err
	}
	return s, checkColumnNames(s.TagNames)
}

// series is a valid key and its table. It is immutable, and omits the tags to save memory.
type series struct {
	protocol               *Protocol
	key, superTable, table string
}

func newSeries(p *Protocol, key []byte) (*series, error) {
	if len(key) > maxKeyBytes {
		return nil, fmt.Errorf("the series has %d bytes, at most %d", len(key), maxKeyBytes)
	}
	text := string(key)
	s, err := p.resolve(text)
	return &series{p, text, s.SuperTable, s.Table}, err
}

// tags parses the key again.
func (s *series) tags() (names []string, values []sql.Value) {
	resolved, _ := s.protocol.resolve(s.key) // it has succeeded before
	return resolved.TagNames, resolved.TagValues
}

// bytes returns the memory of s and of its entry in a map.
func (s *series) bytes() int { return 176 + len(s.key) + len(s.superTable) }

// seriesCache holds the series that this host has stored, in any database. An entry is only a hint
// that the table exists. A full cache evicts random entries.
type seriesCache struct {
	mu        sync.RWMutex
	byKey     map[string]*series
	freeBytes int64
}

// get returns the series of a key, or nil.
func (c *seriesCache) get(p *Protocol, key []byte) *series {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s := c.byKey[string(key)]; s != nil && s.protocol == p {
		return s
	}
	return nil
}

func (c *seriesCache) put(s *series) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKey[s.key] != nil {
		return
	}
	c.freeBytes -= int64(s.bytes())
	for key, other := range c.byKey {
		if c.freeBytes >= 0 {
			break
		}
		c.freeBytes += int64(other.bytes())
		delete(c.byKey, key)
	}
	c.byKey[s.key] = s
}
