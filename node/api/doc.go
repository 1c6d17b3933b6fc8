// Package api provides the parts shared by all client protocols: the HTTP server and its
// limits, authentication, and the mapping from errors to codes.
//
// It implements no SQL protocol itself. Each protocol handler registers its own paths.
package api
