package api

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file serves the HTTP endpoints for backup and restore. The handlers keep no state, and only
// authenticate, decode and encode. node/data/backup checks the rights and does the work.
//
// A backup has one shard for each vgroup, whose rows are grouped by day. The client sends the
// digests of the days that it already has, and the export omits those days. A restore uploads one
// frame, a batch of tables with their rows, in each request.

// Archiver creates and restores backups. *backup.Service implements it.
type Archiver interface {
	Shards(ctx context.Context, s access.Session, databases []string) ([]format.Shard, error)
	IsSuper(s access.Session) bool
	// AdmitList waits until there is memory to decode a list of users or databases.
	AdmitList(ctx context.Context, s access.Session) (leave func(), err error)
	RestoreUser(ctx context.Context, s access.Session, u format.User) error
	ResumeSite(ctx context.Context, s access.Session, database string, site format.Site) error
	NoteBackup(ctx context.Context, s access.Session, databases []string) error
	Backup(ctx context.Context, s access.Session, g id.Group, known format.Known, to io.Writer, interrupt func()) error
	Restore(ctx context.Context, s access.Session, r backup.RestoreRequest) (format.Report, error)
}

// backupHandler serves the paths of tnode backup and tnode restore.
type backupHandler struct {
	server    *Server
	archiver  Archiver
	rebuilder Rebuilder
	disk      func() format.Disk
}

// RegisterBackups registers the backup and restore endpoints on server:
//
//	POST /api/v1/restore-user                   restores the user in the JSON body
//	POST /api/v1/restore-site                   admits the site of a restored database, given its vgroup as JSON
//	POST /api/v1/rebuild                        restores the rebuild.Records in the JSON body
//	POST /api/v1/backup/done                    records a complete backup; one database per line
//	GET  /api/v1/backup?database=a&database=b   lists the vgroups to back up, as JSON
//	GET  /api/v1/backup?manifest=HASH           the same for all databases, with a seal and a MAC for that hash
//	POST /api/v1/backup/7                       exports a vgroup, skipping the day digests in the body
//	POST /api/v1/restore/a[?overwrite&partial]  restores one frame of tables; with &site, those of a site
//	POST /api/v1/restore/a?stables              creates super tables; one CREATE STABLE per line, sorted by name
func RegisterBackups(server *Server, auth *Authenticator, archiver Archiver, rebuilder Rebuilder, disk func() format.Disk) {
	h := &backupHandler{server, archiver, rebuilder, disk}
	server.Handle("/api/v1/backup", auth.guard(http.MethodGet, h.listShards))
	server.Handle("/api/v1/backup/done", auth.guard(http.MethodPost, h.withAck(h.recordBackup)))
	server.Handle("/api/v1/backup/", auth.guard(http.MethodPost, h.exportVgroup))
	server.Handle("/api/v1/restore-user", auth.guard(http.MethodPost, h.withAck(h.restoreUser)))
	server.Handle("/api/v1/restore-site", auth.guard(http.MethodPost, h.withAck(h.resumeSite)))
	server.Handle("/api/v1/rebuild", auth.guard(http.MethodPost, h.restoreRecords))
	server.Handle("/api/v1/restore/", auth.guard(http.MethodPost, h.restore))
}

// listShards responds with the plan of a backup: the vgroups that the client must fetch.
func (h *backupHandler) listShards(w http.ResponseWriter, r *http.Request, s access.Session) error {
	shards, err := h.archiver.Shards(r.Context(), s, r.URL.Query()["database"])
	if err != nil {
		return err
	}
	plan := format.Plan{Shards: shards, Disk: h.disk()}
	if h.archiver.IsSuper(s) && !r.URL.Query().Has("database") { // a backup of one database may be handed to others
		if err := h.addRebuild(&plan, r, s); err != nil {
			return err
		}
	}
	writeJSON(w, plan)
	return nil
}

// withAck serves a request that has a body and no result.
func (h *backupHandler) withAck(
	do func(context.Context, access.Session, []byte) error,
) func(http.ResponseWriter, *http.Request, access.Session) error {
	return func(w http.ResponseWriter, r *http.Request, s access.Session) error {
		body, err := h.server.ReadBody(r, s.User)
		if err != nil {
			return err
		}
		defer body.Release()
		leave, err := h.archiver.AdmitList(r.Context(), s)
		if err != nil {
			return err
		}
		defer leave()
		if err := do(r.Context(), s, body.Bytes()); err != nil {
			return err
		}
		w.Header().Set("Content-Type", "application/json; charset=utf-8")
		io.WriteString(w, `{"code":0}`) //nolint:errcheck // the client has gone
		return nil
	}
}

func (h *backupHandler) recordBackup(ctx context.Context, s access.Session, body []byte) error {
	return h.archiver.NoteBackup(ctx, s, strings.Split(string(body), "\n"))
}

func (h *backupHandler) restoreUser(ctx context.Context, s access.Session, body []byte) error {
	u, err := format.DecodeUser(body)
	if err != nil {
		return &outcome.CodedError{Code: errcode.Unreadable, Text: err.Error()}
	}
	return h.archiver.RestoreUser(ctx, s, u)
}

func (h *backupHandler) resumeSite(ctx context.Context, s access.Session, body []byte) error {
	shard, err := format.Frame{Kind: format.KindShard, Payload: body}.Shard()
	if err != nil || shard.Site == nil {
		return &outcome.CodedError{
			Code: errcode.Unreadable,
			Text: "restore a site: expected a vgroup of a backup with the field site, as JSON",
		}
	}
	return h.archiver.ResumeSite(ctx, s, shard.Database, *shard.Site)
}

// flushWriter is a ResponseWriter that flushes every write and records that the response has begun.
type flushWriter struct {
	http.ResponseWriter
	started bool
}

func (w *flushWriter) Write(b []byte) (int, error) {
	w.started = true
	n, err := w.ResponseWriter.Write(b)
	if err != nil {
		return n, err
	}
	return n, http.NewResponseController(w.ResponseWriter).Flush()
}

// parseUint parses an unsigned integer from a path or query parameter.
func parseUint(text string, bits int) (uint64, error) {
	n, err := strconv.ParseUint(text, 10, bits)
	if err != nil {
		return 0, &outcome.CodedError{Code: errcode.Unreadable, Text: "invalid number in backup request: " + strconv.Quote(text)}
	}
	return n, nil
}

func (h *backupHandler) exportVgroup(w http.ResponseWriter, r *http.Request, s access.Session) error {
	g, err := parseUint(strings.TrimPrefix(r.URL.Path, "/api/v1/backup/"), 32)
	if err != nil {
		return err
	}
	body, err := h.server.ReadBody(r, s.User)
	if err != nil {
		return err
	}
	defer body.Release() // held until the end to account for the memory of known
	known, err := format.DecodeKnown(body.Bytes())
	if err != nil {
		return &outcome.CodedError{Code: errcode.Unreadable, Text: err.Error()}
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	to, control := &flushWriter{ResponseWriter: w}, http.NewResponseController(w)
	// Ignore the error: connections without deadlines, as in tests, have no slow clients.
	interrupt := func() { _ = control.SetWriteDeadline(time.Unix(1, 0)) }
	if err := h.archiver.Backup(r.Context(), s, id.Group(g), known, to, interrupt); err != nil {
		if to.started {
			panic(http.ErrAbortHandler) // the client discards the truncated part and retries
		}
		return err
	}
	return nil
}

func (h *backupHandler) restore(w http.ResponseWriter, r *http.Request, s access.Session) error {
	body, err := h.server.ReadBody(r, s.User)
	if err != nil {
		return err
	}
	defer body.Release()
	request := backup.RestoreRequest{Database: strings.TrimPrefix(r.URL.Path, "/api/v1/restore/"), Frame: body.Bytes()}
	request.Site = r.URL.Query().Has("site")
	request.Stables = r.URL.Query().Has("stables")
	request.Overwrite = r.URL.Query().Has("overwrite")
	report, err := h.archiver.Restore(r.Context(), s, request)
	if err == nil && !r.URL.Query().Has("partial") { // the client would overlook the conflicts
		err = report.Err()
	}
	if err != nil {
		return err
	}
	writeJSON(w, struct {
		Code int `json:"code"`
		format.Report
	}{Report: report})
	return nil
}
