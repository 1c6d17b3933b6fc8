package backup

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the plain values that describe a backup.
// A frame is a checksummed record. A part is a magic string and a sequence of frames, and can be
// verified on its own (part_reader.go). reader.go checks the order of the parts. There are three kinds:
//
//	part       contents                           frames
//	vgroup     the tables of one vgroup           KindShard, super tables, tables, list of days, KindEnd
//	day        its rows with timestamps in a day  KindDay, tables, KindEnd
//	manifest   the list of vgroups; always last   KindManifest

// Shard identifies the source of a part: one vgroup of a database at one log index.
type Shard struct {
	Database string     `json:"database"`
	Options  string     `json:"options"` // in CREATE DATABASE syntax
	Group    id.Group   `json:"vgroup"`
	Cluster  id.Cluster `json:"cluster"`
	Index    id.Index   `json:"index"`
	// HLCTime is the HLC timestamp of the last entry up to Index. No row version in the part is newer.
	HLCTime hlc.Timestamp `json:"stamp"`
	Taken   time.Time     `json:"taken"`
	Version string        `json:"version"` // program version, for information only
	// Site is set if the cluster is a hub, and a site sends the database.
	Site *Site `json:"site,omitempty"`
	// DayVersions tells a host, in the next backup, which days have changed since. Only hosts interpret it.
	// It is empty in a Manifest.
	DayVersions []byte `json:"day_versions,omitempty"`
	// Blocks means that the days may have KindBlocks frames. NewWriter sets it; see Check.
	Blocks bool `json:"blocks,omitempty"`
	// Streams has a CREATE STREAM for each rollup that reads the database.
	Streams []string `json:"streams,omitempty"`
	// Alarms has a CREATE ALARM for each alarm on a table of the database.
	Alarms []string `json:"alarms,omitempty"`
	// Views has a CREATE VIEW for each view of the database. Only the database's first vgroup has them,
	// so that they do not multiply in the Manifest.
	Views []string `json:"views,omitempty"`
}

// Check returns ErrOlder if the vgroup was read from a cluster below feature level 3.
func (s Shard) Check() error {
	if !s.Blocks {
		return ErrOlder
	}
	return nil
}

// Site is what a hub needs to admit and watch the site of a restored database.
type Site struct {
	Accounts []string `json:"accounts,omitempty"` // those with UPLOAD on the database
	// The others are as in meta.Database. RestoreID is set only if the site is marked as restored.
	ReadOnly  bool          `json:"readonly,omitempty"`
	Sources   []id.Cluster  `json:"sources,omitempty"`
	Interval  time.Duration `json:"interval_ns,omitempty"`
	Vgroups   int           `json:"vgroups,omitempty"` // zero if the site has never made contact
	RestoreID uint64        `json:"restore_id,omitempty"`
}

// Plan is a host's response to a backup request.
type Plan struct {
	Shards []Shard `json:"shards"`
	Disk   Disk    `json:"disk"`
	Users  []User  `json:"users,omitempty"`

	Rebuild *Rebuild `json:"rebuild,omitempty"`
}

// Disk specifies how much space a backup must leave free on the file system of a host's data
// directory.
type Disk struct {
	DataDir      string `json:"data_dir"` // absolute path
	ReserveBytes uint64 `json:"reserve_bytes"`
}

// PartSummary summarizes the contents of a part that has been read.
type PartSummary struct {
	Shard  Shard  `json:"shard"`
	Tables uint64 `json:"tables"`
	Rows   uint64 `json:"rows"`
	Bytes  uint64 `json:"bytes"`
	Sum    []byte `json:"sha256"` // SHA-256 of all bytes before the part's KindEnd frame
	// SumsHash is the Sums.Hash of a vgroup. Only the manifest of a sealed backup has it.
	SumsHash []byte `json:"sums_sha256,omitempty"`

	Days []Day `json:"-"` // for a vgroup part: the days that follow it
	Day  Day   `json:"-"` // for a day part, which has no Shard: its day
}

// AddDay returns the vgroup part p with the row and byte counts of one of its days added.
func (p PartSummary) AddDay(day PartSummary) PartSummary {
	p.Rows, p.Bytes = p.Rows+day.Rows, p.Bytes+day.Bytes
	return p
}

// Manifest is the last frame of a backup. A backup without it is invalid.
type Manifest struct {
	Parts []PartSummary `json:"parts"`
	Taken time.Time     `json:"taken"` // when the last part was finished
	// Generation counts the backups that this one is based on, directly or indirectly.
	Generation uint64 `json:"generation,omitempty"`
	// Missing lists the vgroups that could not be read. A backup is complete if there are none.
	Missing []MissingVgroup `json:"missing,omitempty"`
	// Users and Rebuild are set only in a super user's backup of all databases.
	Users   []User   `json:"users,omitempty"`
	Rebuild *Rebuild `json:"rebuild,omitempty"`
}

// MissingVgroup records why a vgroup could not be backed up.
type MissingVgroup struct {
	Database string   `json:"database"`
	Group    id.Group `json:"vgroup"`
	Reason   string   `json:"reason"`
}

// String describes the missing vgroup in one line.
func (m MissingVgroup) String() string {
	return fmt.Sprintf("%s, vgroup %d: not backed up: %s", m.Database, m.Group, m.Reason)
}

// Shard decodes a KindShard frame.
func (f Frame) Shard() (Shard, error) {
	var s Shard
	err := f.json(KindShard, &s)
	return s, err
}

// Manifest decodes a KindManifest frame.
func (f Frame) Manifest() (m Manifest, err error) {
	err = f.json(KindManifest, &m)
	if m.IsSealed() {
		m.Rebuild.ManifestSum = sumWithoutSeal(f.Payload, m.Rebuild.Sealed)
	}
	return m, err
}

func (f Frame) json(want Kind, to any) error {
	if f.Kind != want {
		return fmt.Errorf("%w: frame kind is %d, want %d", ErrCorrupt, f.Kind, want)
	}
	if err := json.Unmarshal(f.Payload, to); err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return nil
}

// Append appends the final part of a backup, which holds m, to dst.
func (m Manifest) Append(dst []byte) ([]byte, error) {
	payload, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("write backup manifest: %w", err)
	}
	return Frame{KindManifest, payload}.Append(append(dst, magic...)), nil
}

// DecodeManifest decodes the final part of a backup.
func DecodeManifest(b []byte) (Manifest, error) {
	if err := checkMagic(b); err != nil {
		return Manifest{}, err
	}
	f, err := DecodeFrame(b[len(magic):])
	if err != nil {
		return Manifest{}, err
	}
	return f.Manifest()
}
