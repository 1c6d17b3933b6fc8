package mnode

import (
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file holds the metadata of pipes (docs/internals/pipes.md): their settings and the known
// hosts of their sinks, then the schema owner of a database, and last the encryption of sink
// passwords. Most commands about pipes are in apply_pipe.go.

// A Pipe replicates databases of this cluster to another cluster, the sink (package replication).
// Its slices are shared between Views and must be replaced, not modified.
type Pipe struct {
	Name string
	// Number identifies the pipe in the logs of both clusters. It is never reused, even after
	// tnode recover.
	Number  uint64
	Created time.Time
	Sink    PipeSink
	Known   KnownSink `json:",omitzero"`
	// All selects every current and future database except those named log or audit. The
	// databases listed in Databases are always selected.
	All       bool     `json:",omitzero"`
	Databases []string `json:",omitempty"`
	// OwnOnly disables the forwarding of rows received from another pipe.
	OwnOnly bool `json:",omitzero"`
	// Users makes the sink create the users and grants that it lacks.
	Users bool `json:",omitzero"`

	// Stopped is set if an operator has stopped the pipe. It is inverted for the databases in
	// Except. A stopped pipe keeps its positions and its WAL retention pins.
	Stopped bool     `json:",omitzero"`
	Except  []string `json:",omitempty"`
	// Starts counts start commands; an increment makes failed streams retry immediately. Resyncs
	// counts requests to compare all rows.
	Starts  uint32 `json:",omitzero"`
	Resyncs uint32 `json:",omitzero"`
}

// PipeSink holds the connection settings for the sink cluster.
type PipeSink struct {
	URLs     []string // interchangeable sink hosts, such as http://b1:6041
	User     string
	Password string `json:",omitempty"` // plain text: from View.SinkOf, the default, or from an old entry
	CA       string `json:",omitempty"` // PEM, for https; empty: the system CA certificates

	Encrypted []byte `json:",omitempty"` // the password as it is stored; see Cluster.encrypt
}

// Secure reports whether any of the URLs uses https.
func (s PipeSink) Secure() bool {
	return slices.ContainsFunc(s.URLs, func(url string) bool { return strings.HasPrefix(url, "https://") })
}

// A Skip is a range of one vgroup's log entries that a pipe omits at an operator's request. Skips
// are recorded permanently.
type Skip struct {
	Pipe        string
	Number      uint64 // Pipe.Number
	Database    string
	Group       id.Group
	Table       string `json:",omitempty"` // table or super table; empty: all
	First, Last id.Index
	Reason      string    // why the sink refused them
	User        string    `json:",omitempty"`
	At          time.Time `json:",omitzero"`
}

// Covers reports whether a table is to be left out of an entry.
func (s Skip) Covers(table string, entry id.Index) bool {
	return s.First <= entry && entry <= s.Last && (s.Table == "" || s.Table == table)
}

// Selects reports whether the pipe selects a database of this name. It does not check REPLICATE 0.
func (p Pipe) Selects(database string) bool {
	return p.All && database != "log" && database != "audit" || slices.Contains(p.Databases, database)
}

// Runs reports whether the pipe is running for one of its databases.
func (p Pipe) Runs(database string) bool { return p.Stopped == slices.Contains(p.Except, database) }

// PipesOf returns the outgoing pipes of a database, including stopped ones.
func (v *View) PipesOf(database string) (pipes []Pipe) {
	if db, ok := v.Database(database); !ok || db.NoReplicate {
		return nil
	}
	for _, p := range v.Pipes {
		if p.Selects(database) {
			pipes = append(pipes, p)
		}
	}
	return pipes
}

// Piped reports whether the vgroups of a database should treat it as having outgoing pipes. A
// change makes them stop sharing earlier drops, so the result is frozen while definitions are in
// progress: each definition must see the same state in all vgroups.
func (v *View) Piped(database string) bool {
	for i := range v.Definitions {
		if d := &v.Definitions[i]; d.Database == database {
			return d.Date.Piped
		}
	}
	return len(v.PipesOf(database)) > 0
}

// maxDroppedNames bounds View.DroppedNames.
const maxDroppedNames = 256

// setDroppedName adds name to v.DroppedNames if dropped is set, and removes it otherwise.
func setDroppedName(v *View, name string, dropped bool) {
	names := slices.DeleteFunc(slices.Clone(v.DroppedNames), func(n string) bool { return n == name })
	if dropped {
		names = append(names, name)
	}
	v.DroppedNames = append([]string(nil), names[max(0, len(names)-maxDroppedNames):]...)
}

// maxSinkURL is the maximum length of a sink URL: a scheme and an end point.
const maxSinkURL = len("https://") + maxEndPoint

// KnownSink is the cluster ID and the host list that a sink has advertised. It keeps a pipe working
// after the configured sink hosts are gone.
type KnownSink struct {
	Cluster id.Cluster
	URLs    map[id.Host]string `json:",omitempty"` // by sink dnode; must be replaced, not modified
}

// Equal reports whether k and o have the same cluster and URLs.
func (k KnownSink) Equal(o KnownSink) bool {
	return k.Cluster == o.Cluster && maps.Equal(k.URLs, o.URLs)
}

// Bounded returns a copy of k that is reduced to the size limits of a View.
func (k KnownSink) Bounded() KnownSink {
	urls := map[id.Host]string{}
	for _, n := range slices.Sorted(maps.Keys(k.URLs)) {
		if len(urls) < maxSinkHosts && len(k.URLs[n]) <= maxSinkURL {
			urls[n] = k.URLs[n]
		}
	}
	if len(urls) == 0 {
		urls = nil // match a decoded snapshot
	}
	return KnownSink{k.Cluster, urls}
}

// LearnSink records a pipe's KnownSink, unless the pipe's URLs no longer equal Given.
type LearnSink struct {
	Name  string
	Given []string
	Known KnownSink
}

func (c LearnSink) apply(v *View, _ time.Time) Result {
	return changePipe(v, c.Name, func(p *Pipe) {
		if slices.Equal(p.Sink.URLs, c.Given) {
			p.Known = c.Known.Bounded()
		}
	})
}

// SchemaOwner names the one cluster that accepts DROP and RENAME of columns and
// tags in a database that pipes ship in both directions.
//
// A pipe's opening request, the greeting, carries the source's record. The sink keeps it if
// it supersedes its own. Records only travel in the direction of a pipe, so a
// cluster that only sends is never restricted. Until the greetings arrive, two
// clusters can both act as the owner. That is safe, because the vgroups still
// merge concurrent changes; ownership only keeps the results predictable.
type SchemaOwner struct {
	Term    uint64 // rises with each claim: see nextOwnerTerm
	Created int64  // when the owner created the database, in Unix milliseconds
	Cluster id.Cluster
	Host    string // an end point of the owner, for messages
}

// Supersedes reports whether o replaces old. The higher term wins, then the older
// database, then the larger cluster ID.
func (o SchemaOwner) Supersedes(old SchemaOwner) bool {
	return o.Cluster != 0 && cmp.Or(cmp.Compare(o.Term, old.Term), cmp.Compare(old.Created, o.Created), cmp.Compare(o.Cluster, old.Cluster)) > 0
}

// nextOwnerTerm returns the term with which a cluster claims ownership. A takeover gets the next even
// term. The owner's own claim gets an odd term, which does not increase if it is repeated. A
// takeover therefore also wins over claims of the former owner that the new owner has not received.
func nextOwnerTerm(o SchemaOwner, claimant id.Cluster) uint64 {
	if claimant == o.Cluster {
		return o.Term | 1
	}
	return (o.Term | 1) + 1
}

func (o SchemaOwner) String() string {
	return fmt.Sprintf("%s (cluster %d)", o.Host, uint64(o.Cluster))
}

// SchemaOwner returns the recorded owner of a database, or this cluster if there is no record.
func (v *View) SchemaOwner(database string) SchemaOwner {
	db, _ := v.Database(database)
	return cmp.Or(db.SchemaOwner, v.localOwner(db, 0))
}

// OwnsSchema reports whether this cluster accepts DROP and RENAME of columns and
// tags in a database: it is the owner, or no pipe leaves the database.
func (v *View) OwnsSchema(database string) bool {
	return v.SchemaOwner(database).Cluster == v.Cluster.ID || len(v.PipesOf(database)) == 0
}

func (v *View) localOwner(db Database, term uint64) SchemaOwner {
	o := SchemaOwner{Term: term, Created: db.Created.UnixMilli(), Cluster: v.Cluster.ID}
	if live := v.Live(); len(live) > 0 {
		o.Host = live[0].EndPoint
	}
	return o
}

// SetSchemaOwner records Owner if it supersedes the current owner of a database.
// A zero Owner makes this cluster the owner, with the next term.
type SetSchemaOwner struct {
	Database string
	Owner    SchemaOwner `json:",omitzero"`
}

func (c SetSchemaOwner) apply(v *View, _ time.Time) Result {
	return changeDatabase(v, c.Database, func(db *Database) {
		switch old := v.SchemaOwner(db.Name); {
		case c.Owner == SchemaOwner{}:
			db.SchemaOwner = v.localOwner(*db, nextOwnerTerm(old, v.Cluster.ID))
		case c.Owner.Supersedes(old) && len(c.Owner.Host) <= maxEndPoint:
			db.SchemaOwner = c.Owner
		}
	})
}

// The password of a pipe is encrypted with a key derived from the cluster's secret. The
// master encrypts it before it proposes a command, so no log entry, snapshot or cached View
// holds the plain text. The secret is stored in the same directory: this guards against
// accidental disclosure, not against a reader of the whole data directory.
//
// Invariant: every PipeSink.Encrypted of a View is encrypted under that View's Cluster.Secret.

const nonceBytes = 12 // of AES-GCM

func keyedHash(secret peer.Secret, text string) []byte {
	h := hmac.New(sha256.New, secret[:])
	h.Write([]byte(text))
	return h.Sum(nil)
}

func passwordCipher(secret peer.Secret) cipher.AEAD {
	block, _ := aes.NewCipher(keyedHash(secret, "pipe password key")) // 32 bytes are a valid key
	aead, _ := cipher.NewGCM(block)                                   // and AES is a valid cipher
	return aead
}

// encrypt returns the nonce and the AES-256-GCM ciphertext of a password. The nonce is a
// keyed hash of the password, so that all replicas compute the same bytes.
func (c Cluster) encrypt(password string) []byte {
	nonce := keyedHash(c.Secret, "pipe password nonce "+password)[:nonceBytes:nonceBytes]
	return passwordCipher(c.Secret).Seal(nonce, nonce, []byte(password), nil)
}

// decrypt reverses encrypt. It also tries the former secret, for a command that was
// proposed while the secret changed. It returns "" if neither fits.
func (c Cluster) decrypt(encrypted []byte) string {
	if len(encrypted) < nonceBytes {
		return ""
	}
	for _, secret := range []peer.Secret{c.Secret, c.Former} {
		if password, err := passwordCipher(secret).Open(nil, encrypted[:nonceBytes], encrypted[nonceBytes:], nil); err == nil {
			return string(password)
		}
	}
	return ""
}

// encryptPassword returns a command in which the password of a pipe is encrypted.
func encryptPassword(c Cluster, command Command) Command {
	hide := func(change PipeChange) PipeChange {
		if change.Password != "" {
			change.Password, change.Encrypted = "", c.encrypt(change.Password)
		}
		return change
	}
	switch x := command.(type) {
	case CreatePipe:
		x.Change = hide(x.Change)
		return x
	case AlterPipe:
		x.Change = hide(x.Change)
		return x
	}
	return command
}

// reencryptPasswords encrypts the pipe passwords with the new secret after a rotation.
func reencryptPasswords(v *View) {
	for i := range v.Pipes {
		if s := &v.Pipes[i].Sink; len(s.Encrypted) > 0 {
			s.Encrypted = v.Cluster.encrypt(v.Cluster.decrypt(s.Encrypted))
		}
	}
}

// SinkOf returns the sink of a pipe of this View with its Password in plain text.
// The result must not be stored or logged.
func (v *View) SinkOf(p Pipe) PipeSink {
	s := p.Sink
	if len(s.Encrypted) > 0 {
		s.Password, s.Encrypted = v.Cluster.decrypt(s.Encrypted), nil
	}
	return s
}
