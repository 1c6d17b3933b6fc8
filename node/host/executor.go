package host

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file performs the actions that the mnode leader has planned: it changes a group's members,
// transfers its leadership, defines super tables and pushes the metadata to other hosts. Most
// actions are calls to the leader of the affected group, where the serve methods receive them. The
// file has no state; mnode.Master calls it from its own goroutines.

// masterExecutor implements mnode.Executor, through which the mnode leader acts on the cluster.
type masterExecutor struct {
	*Host  // calls other hosts: try, Forward and net
	Groups // supplies Propose, Read, Enroll and Retire
}

var _ mnode.Executor = masterExecutor{}

func (h *Host) masterConfig() mnode.MasterConfig {
	_, recovered := h.record.Recovery()
	return mnode.MasterConfig{
		Self: h.Self(), Interval: h.cfg.Interval, Settings: h.cfg.Settings,
		Recovered: recovered, BalanceInterval: h.cfg.Balance.Interval, Now: h.cfg.Now,
	}
}

// ChangeMembers calls leader directly, without retries. If leadership has changed, the mnode
// leader's next planning round uses the new one.
func (m masterExecutor) ChangeMembers(ctx context.Context, leader id.UUID, g id.Group, c consensus.Change) error {
	_, err := methodChange.Ask(ctx, m.try, leader, g, c)
	return err
}

func (h *Host) serveChange(ctx context.Context, g id.Group, c consensus.Change) (rpc.None, error) {
	return rpc.None{}, h.groups.ChangeMembers(ctx, g, c)
}

// Transfer asks leader to transfer leadership. Like ChangeMembers, it does not retry.
func (m masterExecutor) Transfer(ctx context.Context, leader id.UUID, g id.Group, to id.Replica) error {
	_, err := m.try(ctx, leader, g, methodTransfer, binary.LittleEndian.AppendUint64(nil, uint64(to)))
	return err
}

func (h *Host) serveTransfer(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
	if len(body) != 8 {
		return nil, errors.New("read transfer: want 8 bytes")
	}
	return nil, h.groups.Transfer(ctx, g, id.Replica(binary.LittleEndian.Uint64(body)))
}

// Define applies a change of a super table in vgroup g. The first result is a final refusal by the
// vgroup. The second is any other failure, after which the request may be repeated.
func (m masterExecutor) Define(ctx context.Context, g id.Group, request plan.DefinitionRequest) (*meta.Error, error) {
	_, err := rpc.MethodDefine.Call(ctx, m.Forward, g, request)
	var refusal interface{ SQLCode() uint16 }
	if errors.As(err, &refusal) && outcome.Of(err) == outcome.Refused {
		return &meta.Error{Code: refusal.SQLCode(), Text: err.Error()}, nil
	}
	return nil, err
}

// Push sends the metadata to another host.
func (m masterExecutor) Push(ctx context.Context, to id.UUID, v *meta.View) error {
	b, err := m.EncodeView(v)
	if err != nil {
		return err
	}
	_, err = m.net.Call(ctx, to, callPush, b)
	return err
}

// ProbeArbitrator returns the identity of the arbitrator that answers at endPoint.
func (m masterExecutor) ProbeArbitrator(ctx context.Context, endPoint string) (plan.ArbitratorResponse, error) {
	a, err := m.lookupArbitrator(ctx, endPoint)
	if err != nil {
		return plan.ArbitratorResponse{}, err
	}
	u, err := id.ParseUUID(a.Witness)
	response := plan.ArbitratorResponse{EndPoint: endPoint, UUID: u, Keyed: a.keyed, Former: a.formerWitness, At: time.Now()}

	// The mnode accepts a successor at once, so this is the only moment that shows the fault.
	if response.Succeeds(m.View()) {
		m.saveLostWrites(record.LostWrites{Machine: "the arbitrator at " + endPoint, Votes: true, Found: response.At})
	}
	return response, err
}

func (m masterExecutor) Linked(u id.UUID) bool { return m.linkStates().Connected(u) }
