package notify

import (
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

const (
	// maxAlertObjects is the maximum number of objects that one message lists.
	maxAlertObjects = 20
	// maxAlertTextBytes is the maximum length of each text in bytes; the environment's size is limited.
	maxAlertTextBytes = 4 << 10

	// valueLevel is the level of every alarm on values.
	valueLevel = "value"
)

// message is one alert. Scripts and webhooks depend on its JSON names.
type message struct {
	State       string    `json:"state"` // raised, cleared, ended or test, or a ValueAlert.State
	Code        string    `json:"code"`
	Object      string    `json:"object"`
	Level       string    `json:"level"`
	Since       time.Time `json:"since"`
	Description string    `json:"description"`
	Action      string    `json:"action"`
	Help        string    `json:"help"`            // the URL of a raised alarm in the manual, or empty
	Trend       string    `json:"trend,omitempty"` // the URL of a chart; only for an alarm on values
	From        string    `json:"from"`            // the sending host
	Cluster     string    `json:"cluster"`         // the cluster's name, or empty
	Subject     string    `json:"subject"`
	Past        bool      `json:"past,omitempty"`        // see ValueAlert
	Acknowledge string    `json:"acknowledge,omitempty"` // see ValueAlert

	file *File // only for a mail
}

func newMessage(changes []alarm.Change, from Duty) message {
	c := changes[0]
	m := message{
		State:       "cleared",
		Code:        string(c.Code),
		Object:      Sanitize(joinObjects(changes)),
		Level:       c.Level.String(),
		Since:       c.Since.UTC().Truncate(time.Second),
		Description: "the alarm has cleared",
		Action:      "nothing",
		From:        from.Self,
		Cluster:     Sanitize(from.ClusterName),
	}
	if c.Raised {
		m.State, m.Description, m.Action = "raised", Sanitize(c.Description), Sanitize(c.Action)
		if from.HelpURL != "" {
			m.Help = from.HelpURL + c.Code.Topic()
		}
	}
	if alarm.Past.In(c.Finding) {
		m.State = "ended"
	}
	return m.withSubject(fmt.Sprintf("%s %s (%s)", m.Code, Sanitize(joinNames(changes, alarm.Change.Headline)), m.Level))
}

// testMessage returns a message that concerns no alarm.
func testMessage(from Duty, description, action string) message {
	m := message{
		State: "test", Code: "TEST", Object: from.Self, Level: alarm.Warning.String(), Since: time.Now().UTC().Truncate(time.Second),
		Description: description, Action: action, From: from.Self, Cluster: Sanitize(from.ClusterName),
	}
	return m.withSubject("alerts from " + from.Self)
}

// short returns m without objects, tags, values and links, for a receiver that has rejected m.
func (m message) short() message {
	m.Object, m.Help, m.Trend, m.Acknowledge, m.file = "", "", "", "", nil
	if m.State == ReportState {
		m.Description = "The mail server has rejected the report, for example because of its size or a filter for attachments."
		m.Action = "ask its administrator to accept the report, and read the view in the console meanwhile"
		return m.withSubject(m.Code + " (rejected by the mail server)")
	}

	m.Description = "The details were rejected, for example by a filter. This message does not say which objects it concerns."
	m.Action = "see what is active on the console's page Alarms"
	if m.Past {
		return m.withSubject(m.Code + " (late report of past trips, details omitted)")
	}
	return m.withSubject(fmt.Sprintf("%s (%s, details omitted)", m.Code, m.Level))
}

func (m message) withSubject(topic string) message {
	m.Subject = m.State + ": " + topic
	if m.Level == valueLevel {
		m.Subject = markValueSubject(m.Subject, m.Code)
	}
	if m.Cluster != "" {
		m.Subject = fmt.Sprintf("[%s] %s", m.Cluster, m.Subject)
	}
	return m
}

// Sanitize returns s as one printable line of at most maxAlertTextBytes bytes. This prevents mail header
// injection, since some names come from other machines.
func Sanitize(s string) string {
	s = printable.Replace(s, ' ')
	return strings.ToValidUTF8(s[:min(len(s), maxAlertTextBytes)], "")
}

// joinObjects returns a comma-separated list of the objects that the changes affect.
func joinObjects(changes []alarm.Change) string {
	return joinNames(changes, func(c alarm.Change) string { return c.Object })
}

func joinNames(changes []alarm.Change, name func(alarm.Change) string) string {
	var names []string
	for i, c := range changes {
		if i == maxAlertObjects {
			names = append(names, fmt.Sprintf("and %d more", len(changes)-i))
			break
		}
		names = append(names, name(c))
	}
	return strings.Join(names, ", ")
}

// String returns the message as readable text.
func (m message) String() string {
	text := fmt.Sprintf("%s\n\n%s\n", m.Subject, m.Description)
	if m.Action != "" {
		text += fmt.Sprintf("Action: %s\n", m.Action)
	}

	switch {
	case m.State == ReportState:
		return text + fmt.Sprintf("\nSent by %s.\n", m.From)
	case m.Trend != "" && m.Acknowledge != "":
		return text + fmt.Sprintf("\nTrend: %s\nAcknowledge: %s\nSent by %s.\n", m.Trend, m.Acknowledge, m.From)
	case m.Trend != "":
		return text + fmt.Sprintf("\nTrend: %s\nSent by %s.\n", m.Trend, m.From)
	case m.Acknowledge != "": // the link to the chart was too long for a chat
		text += fmt.Sprintf("Acknowledge: %s\n", m.Acknowledge)
	case m.Help != "":
		text += fmt.Sprintf("Help: %s or tnode help %s\n", m.Help, m.Code)
	case m.State == "raised" && m.Level != valueLevel:
		text += fmt.Sprintf("Help: tnode help %s\n", m.Code)
	}
	return text + fmt.Sprintf("\nSince %s. Sent by %s.\n", m.Since.Format(time.RFC3339), m.From)
}
