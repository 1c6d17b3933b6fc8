// Package notify delivers alerts for data hosts and the arbitrator. An alert notifies the operator that
// an alarm was raised or cleared.
//
// A [Target] is a mail recipient, a webhook, a heartbeat URL or the operator's program. The [Notifier]
// runs one courier for each target. A courier has its own goroutine and its own record of sent alerts,
// so a target that hangs or fails neither delays nor repeats the alerts of another.
// Only the recipients on one mail server take turns.
//
// The URL of a target is a secret. Errors, findings and log records contain only [Target.Name] and
// [Target.String]. A server may echo the login in any encoding, so errors give the numeric code of its
// response, and never its text.
package notify
