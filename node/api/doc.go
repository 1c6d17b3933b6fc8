// Package api provides the parts shared by all client protocols: the HTTP server and its
// limits, authentication, and the mapping from errors to codes.
//
// It implements no SQL protocol itself. Each protocol handler registers its own paths.
//
// It also serves the operational endpoints: status and metrics (status.go), backups (backup.go)
// and checksums (checksum.go). The Register functions add them to a Server.
package api
