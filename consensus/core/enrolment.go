package core

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file asks an arbitrator (witness in identifiers) to enrol or retire a replica, that is, to
// create or permanently remove its vote record. The pending requests belong to the Machine. Each is
// idempotent, and is resent until it is answered or its caller cancels it (R24 and R25 in
// docs/internals/quorum.md).
//
// Enrolment is explicit because an arbitrator with a wiped disk has forgotten its votes. If it created
// records on demand, it could vote twice in one term.

// enrolment is an EnrollWitness that the arbitrator has not answered.
type enrolment struct {
	EnrollWitness
	sentAt time.Duration
}

// answeredBy reports whether msg, which refers to the record of e, completes e. A refusal does not
// identify its request. The arbitrator refuses a retirement from a running host only with
// WrongWitness, so other reasons belong to an enrolment.
func (e *enrolment) answeredBy(msg *peer.Message) bool {
	if msg.Kind == peer.KindRefusal {
		return msg.Refusal == peer.WrongWitness || msg.Refusal != 0 && !e.Retire
	}
	return e.Retire == (msg.Kind == peer.KindRetired)
}

// enrolmentResendInterval is the resend interval for unanswered enrolments.
const enrolmentResendInterval = time.Second

// enrol registers a request and sends it for the first time.
func (m *Machine) enrol(e EnrollWitness) {
	m.enrolments = append(m.enrolments, enrolment{EnrollWitness: e})
	m.sendEnrolment(&m.enrolments[len(m.enrolments)-1])
}

func (m *Machine) sendEnrolment(e *enrolment) {
	e.sentAt = m.now
	kind := peer.KindEnroll
	if e.Retire {
		kind = peer.KindRetire
	}
	m.out.send(e.Witness, peer.Beats, peer.Message{
		Kind: kind, Group: e.Group, To: e.To, Enroll: &peer.Enroll{Witness: e.Witness},
	})
}

// resumeEnrolments resends the pending requests for an arbitrator that has just connected.
func (m *Machine) resumeEnrolments(witness id.UUID) {
	for i := range m.enrolments {
		if e := &m.enrolments[i]; e.Witness == witness {
			m.sendEnrolment(e)
		}
	}
}

// repeatEnrolments resends the requests whose response is overdue.
func (m *Machine) repeatEnrolments() {
	for i := range m.enrolments {
		if e := &m.enrolments[i]; m.now-e.sentAt >= enrolmentResendInterval {
			m.sendEnrolment(e)
		}
	}
}

// finishEnrolments handles the arbitrator's response to an enrolment or a retirement. msg.From is
// the replica id of the record.
func (m *Machine) finishEnrolments(from id.UUID, msg *peer.Message) {
	m.enrolments = slices.DeleteFunc(m.enrolments, func(e enrolment) bool {
		if e.Witness != from || e.Group != msg.Group || e.To != msg.From || !e.answeredBy(msg) {
			return false
		}
		switch msg.Refusal {
		case 0:
			m.out.responses = append(m.out.responses, Enrolled{Ticket: e.Ticket})
		case peer.Retired:
			m.out.refuse(e.Ticket, fmt.Errorf("%w: %w", ErrWitnessRefused, ErrRetired))
		case peer.Full:
			m.out.refuse(e.Ticket, fmt.Errorf("%w: %w", ErrWitnessRefused, ErrWitnessFull))
		default:
			m.out.refuse(e.Ticket, fmt.Errorf("%w: %s", ErrWitnessRefused, msg.Refusal))
		}
		return true
	})
}

var (
	// ErrWitnessRefused means that the arbitrator has refused an EnrollWitness request.
	ErrWitnessRefused = errors.New("the arbitrator refused")
	// ErrRetired accompanies ErrWitnessRefused if the replica id is retired. Use a new id.
	ErrRetired = errors.New(peer.Retired.String())
	// ErrWitnessFull accompanies ErrWitnessRefused if the arbitrator has reached its capacity.
	ErrWitnessFull = errors.New(peer.Full.String())
)
