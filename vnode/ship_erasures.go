package vnode

import (
	"context"
	"encoding/binary"
)

// Erasures only accumulate, and to apply one twice changes nothing. So the first
// pass of a Shipper sends them all, and later ones those of tables that have changed.

// erasuresShipment is the body of opAdoptErasures: docs/format/split.md.
type erasuresShipment struct {
	ticket
	erased []shippedErasure
}

type shippedErasure struct {
	table objectID // the successor's
	Range
	upTo   version
	shared bool
}

func (s *erasuresShipment) append(dst []byte) []byte {
	dst = s.ticket.append(dst)
	for _, e := range s.erased {
		dst = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(dst, uint64(e.table)), e.From), e.To)
		dst = appendBool(appendVersion(dst, e.upTo), e.shared)
	}
	return dst
}

func (d *decoder) erasuresShipment() erasuresShipment {
	s := erasuresShipment{ticket: d.ticket()}
	for len(d.rest()) > 0 {
		s.erased = append(s.erased, shippedErasure{objectID(d.uvarint()), Range{d.varint(), d.varint()}, d.version(), d.byte() != 0})
	}
	return s
}

// erase ships the range tombstones of those tables that the successor already has. The
// successor keeps all rows of a table in one series, so it gets those of the newest series.
func (s *successor) erase(ctx context.Context, m *moment, tables []item) error {
	var out []shippedErasure
	for _, it := range tables {
		if s.has[it] == 0 {
			continue
		}
		for _, e := range erasuresOf(m.view.Records, it.table.series) {
			out = append(out, shippedErasure{s.has[it], e.Range, e.upTo, false})
		}
		for _, e := range m.piping.sharedErasures(m.view.Records, it.id()) {
			out = append(out, shippedErasure{s.has[it], e.Range, e.upTo, true})
		}
		for ; len(out) >= shipmentItems; out = out[shipmentItems:] {
			if err := s.sendErasures(ctx, m, erasuresShipment{erased: out[:shipmentItems]}); err != nil {
				return err
			}
		}
	}
	if len(out) == 0 {
		return nil
	}
	return s.sendErasures(ctx, m, erasuresShipment{erased: out})
}

func (s *successor) sendErasures(ctx context.Context, m *moment, out erasuresShipment) error {
	out.ticket = s.ticket(m)
	_, err := s.route.Send(ctx, s.number, out.append([]byte{byte(opAdoptErasures)}))
	return err
}

func (a *applier) adoptErasures(d *decoder) (outcome, error) {
	in := d.erasuresShipment()
	if err := d.end(); err != nil {
		return outcome{}, err
	}
	if !a.state.split.Load().admits(in.ticket) {
		return outcome{fault: faultLateShipment}, nil
	}
	for _, e := range in.erased {
		t := a.state.catalog.stored(e.table)
		if t == nil {
			return outcome{fault: faultNoTable}, nil
		}
		if e.From < e.To {
			a.erase(t, erasures{{Range: e.Range, upTo: e.upTo}}, e.shared)
		}
	}
	return outcome{}, nil
}
