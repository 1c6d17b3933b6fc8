package rpc

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
)

// JSON is the name of a method whose request and response are sent as JSON, unless their type is
// None or Raw. Errors of the handler and of the network are returned unchanged.
type JSON[Request, Response any] string

// None is a message that is sent as an empty body. The receiver ignores the body.
type None struct{}

// Raw is a message that is sent as it is.
type Raw []byte

// A ForwardFunc sends a request to the leader of g, like Host.Forward.
type ForwardFunc func(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error)

// An AskFunc sends a request to one host, like Host.Ask.
type AskFunc func(ctx context.Context, target id.UUID, g id.Group, method string, body []byte) ([]byte, error)

// Call runs m on the leader of g.
func (m JSON[Request, Response]) Call(ctx context.Context, forward ForwardFunc, g id.Group, r Request) (Response, error) {
	return m.roundTrip(r, func(body []byte) ([]byte, error) { return forward(ctx, g, string(m), body) })
}

// Ask runs m on target, whether or not that host leads g.
func (m JSON[Request, Response]) Ask(ctx context.Context, ask AskFunc, target id.UUID, g id.Group, r Request) (Response, error) {
	return m.roundTrip(r, func(body []byte) ([]byte, error) { return ask(ctx, target, g, string(m), body) })
}

// Serve returns the name of m and a Handler that calls run, as the arguments for Host.Handle.
func (m JSON[Request, Response]) Serve(run func(context.Context, id.Group, Request) (Response, error)) (string, Handler) {
	return string(m), func(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
		return m.respond(body, func(r Request) (Response, error) { return run(ctx, g, r) })
	}
}

// DecodeRequest decodes the body of a request, for a handler that encodes its response itself.
func (m JSON[Request, Response]) DecodeRequest(body []byte) (Request, error) {
	r, err := decode[Request](body)
	if err != nil {
		return r, fmt.Errorf("decode the request of %s: %w", m, err)
	}
	return r, nil
}

// roundTrip is the caller's side of a call.
func (m JSON[Request, Response]) roundTrip(r Request, send func([]byte) ([]byte, error)) (response Response, err error) {
	body, err := encode(r)
	if err != nil {
		return response, fmt.Errorf("encode the request of %s: %w", m, err)
	}
	if body, err = send(body); err != nil {
		return response, err
	}
	if response, err = decode[Response](body); err != nil {
		return response, fmt.Errorf("decode the response of %s: %w", m, err)
	}
	return response, nil
}

// respond is the receiver's side of a call.
func (m JSON[Request, Response]) respond(body []byte, run func(Request) (Response, error)) ([]byte, error) {
	r, err := m.DecodeRequest(body)
	if err != nil {
		return nil, err
	}
	response, err := run(r)
	if err != nil {
		return nil, err
	}
	if body, err = encode(response); err != nil {
		return nil, fmt.Errorf("encode the response of %s: %w", m, err)
	}
	return body, nil
}

// Direct is like JSON, but names a plain call of the transport, which is addressed to a host and
// has no group.
type Direct[Request, Response any] string

// A CallFunc sends a request to one host, like peer.Net.Call.
type CallFunc func(ctx context.Context, to id.UUID, name string, body []byte) ([]byte, error)

// Call runs m on another host.
func (m Direct[Request, Response]) Call(ctx context.Context, call CallFunc, to id.UUID, r Request) (Response, error) {
	return JSON[Request, Response](m).roundTrip(r, func(body []byte) ([]byte, error) { return call(ctx, to, string(m), body) })
}

// Serve returns the name of m and a handler that calls run, as the arguments for peer.Net.Handle.
func (m Direct[Request, Response]) Serve(run func(context.Context, Request) (Response, error)) (string, peer.Handler) {
	return string(m), func(ctx context.Context, _ id.UUID, body []byte) ([]byte, error) {
		return JSON[Request, Response](m).respond(body, func(r Request) (Response, error) { return run(ctx, r) })
	}
}

func encode(message any) ([]byte, error) {
	switch m := message.(type) {
	case None:
		return nil, nil
	case Raw:
		return m, nil
	}
	return json.Marshal(message)
}

// decode returns the zero value with an error, never a partly decoded message.
func decode[T any](body []byte) (T, error) {
	var message T
	switch m := any(&message).(type) {
	case *None:
	case *Raw:
		*m = body
	default:
		if err := json.Unmarshal(body, m); err != nil {
			return *new(T), err
		}
	}
	return message, nil
}
