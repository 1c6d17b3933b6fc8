package notify

import (
	"errors"
	"fmt"
	"net/textproto"
	"regexp"
	"strings"
)

// This file explains the replies of a mail server. The text of a reply is matched, but never quoted.

// The meanings of a reply.
const (
	connectionRejected = "the connection was rejected"
	loginRejected      = "the login was rejected: wrong password or user, or the account needs an app password"
	senderRejected     = "the sender was rejected: authenticate with USER@HOST, or choose another with from=ADDRESS"
	recipientRejected  = "the recipient was rejected: there is no mailbox, or the server does not relay for this sender"
	messageRejected    = "the message was rejected"

	nameRejected = "the name of this machine was rejected (EHLO): authenticate with USER@HOST, " +
		"or give the machine a fully qualified host name that the server can resolve, and restart the service"
	passwordsRejected = "Microsoft 365 accepts no password for this account, not even an app password: " +
		"use its direct send, see tnode help reference/alerts#microsoft-365"
	mailDeferred = "the server has deferred the mail, as greylisting or a rate limit does: try again in some minutes, " +
		"and ask its administrator to exempt this machine, because alerts would be late"
)

var (
	// enhancedStatus matches the status code at the start of a reply (RFC 3463).
	enhancedStatus = regexp.MustCompile(`^[45]\.\d{1,3}\.\d{1,3}\b`)

	// passwordsDisabled matches the replies of Microsoft 365 to a login without OAuth.
	passwordsDisabled = regexp.MustCompile(`^5\.7\.(139|30)\b`)
	blamesName        = regexp.MustCompile(`(?i)(^|\s)(helo|ehlo)\s`)
	blamesSender      = regexp.MustCompile(`^[45]\.1\.[78]\b`)
	// blamesRecipient matches an unknown or full mailbox, and a refusal to relay. Postfix may report them as temporary.
	blamesRecipient = regexp.MustCompile(`(?i)^4\.(1\.1|2\.2)\b|\srelay(ing)?\s`)
)

// sessionError is mailError for the steps up to the login. The library names the step only in its text.
func sessionError(err error) error {
	switch text := err.Error(); {
	case strings.HasPrefix(text, "STARTTLS mode"):
		return errors.New("the server does not offer STARTTLS")
	case strings.HasPrefix(text, "server does not support SMTP AUTH"):
		return errors.New("the server offers no login: omit USER@")
	case strings.HasPrefix(text, "SMTP AUTH failed"):
		return mailError(err, loginRejected)
	case strings.HasPrefix(text, "smtp: EHLO/HELO exchange failed"):
		return mailError(err, nameRejected)
	}
	return mailError(err, connectionRejected)
}

// mailError replaces a reply of the server by its meaning and its codes, and any other error by its connectionError.
// usual is the meaning that the step of the session suggests. It returns nil if err is nil.
func mailError(err error, usual string) error {
	if err == nil {
		return nil
	}
	reply, ok := errors.AsType[*textproto.Error](err)
	if !ok {
		return connectionError(err)
	}
	codes := fmt.Sprint(reply.Code, " ", enhancedStatus.FindString(reply.Msg))
	return fmt.Errorf("%s (SMTP %s)", meaningOf(reply, usual), strings.TrimSpace(codes))
}

// meaningOf returns usual, unless the reply shows another cause. The step alone misleads, because
// most servers delay all their objections until the recipient is named.
func meaningOf(reply *textproto.Error, usual string) string {
	isTemporary := reply.Code/100 == 4
	switch {
	case passwordsDisabled.MatchString(reply.Msg):
		return passwordsRejected
	case usual == loginRejected: // some servers report a wrong password as temporary
		return usual
	case blamesName.MatchString(reply.Msg):
		return nameRejected
	case blamesSender.MatchString(reply.Msg):
		return senderRejected
	case isTemporary && !blamesRecipient.MatchString(reply.Msg):
		return mailDeferred
	}
	return usual
}
