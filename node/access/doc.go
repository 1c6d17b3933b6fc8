// Package access decides whether and when a client's request may run, and records it in the audit
// log.
//
// A Session identifies the client. Controller.Allow checks its rights. Enter and the Admit methods
// delay a request while its account has too many others in progress. The Audit methods log changes.
// Authentication is the task of node/api.
//
// A host has one Controller, which SQL statements and all other endpoints share. Only the host that
// receives a request from a client checks it. Requests between hosts carry no user and are trusted.
package access
