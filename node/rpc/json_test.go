package rpc

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

type point struct{ X, Y int }

const methodPoint JSON[point, point] = "toy.point"

// checkWire sends message as the request and the response of both kinds of call, and checks every body.
func checkWire[T any](t *testing.T, message T, want string) {
	t.Helper()
	check := func(got T, err error, bodies ...[]byte) {
		t.Helper()
		if err != nil || !reflect.DeepEqual(got, message) {
			t.Errorf("got %v, %v, want %v", got, err, message)
		}
		for _, body := range bodies {
			if string(body) != want {
				t.Errorf("%T was sent as %q, want %q", message, body, want)
			}
		}
	}
	var request, response []byte

	method := JSON[T, T]("toy.echo")
	handlers := Handlers{}
	handlers.Add(method.Serve(func(_ context.Context, _ id.Group, r T) (T, error) { return r, nil }))
	got, err := method.Call(t.Context(), func(ctx context.Context, g id.Group, name string, body []byte) (_ []byte, err error) {
		request = body
		response, err = handlers[name](ctx, id.UUID{}, g, body)
		return response, err
	}, 2, message)
	check(got, err, request, response)

	direct := Direct[T, T]("toy.echo")
	_, handle := direct.Serve(func(_ context.Context, r T) (T, error) { return r, nil })
	got, err = direct.Call(t.Context(), func(ctx context.Context, to id.UUID, _ string, body []byte) (_ []byte, err error) {
		request = body
		response, err = handle(ctx, to, body)
		return response, err
	}, id.UUID{1}, message)
	check(got, err, request, response)
}

func TestWireFormat(t *testing.T) {
	checkWire(t, point{1, 2}, `{"X":1,"Y":2}`)
	checkWire(t, []int(nil), "null")
	checkWire(t, None{}, "")
	checkWire(t, Raw("\x00 not JSON"), "\x00 not JSON")
}

// Callers classify the errors of a call, and show their text to clients.
func TestErrorsAreReturnedUnchanged(t *testing.T) {
	want := errors.New("refused")
	_, handle := methodPoint.Serve(func(context.Context, id.Group, point) (point, error) { return point{}, want })
	_, err := methodPoint.Ask(t.Context(), func(ctx context.Context, to id.UUID, g id.Group, _ string, body []byte) ([]byte, error) {
		return handle(ctx, to, g, body)
	}, id.UUID{1}, 2, point{})
	if !errors.Is(err, want) || err.Error() != want.Error() {
		t.Errorf("got %v, want %v", err, want)
	}
}

// FuzzMessages checks that a malformed message reaches neither a handler nor a caller, even in part.
func FuzzMessages(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"X":1,"Newer":true}`))
	f.Add([]byte(`{"X":1,"Y":"text"}`))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, body []byte) {
		_, decodeErr := decode[point](body)
		malformed := decodeErr != nil
		ran := false
		_, handle := methodPoint.Serve(func(_ context.Context, _ id.Group, p point) (point, error) {
			ran = true
			return p, nil
		})
		if _, err := handle(t.Context(), id.UUID{}, 2, body); ran == malformed {
			t.Errorf("request %q: got %v, and the handler ran: %t", body, err, ran)
		}
		got, err := methodPoint.Call(t.Context(), func(context.Context, id.Group, string, []byte) ([]byte, error) { return body, nil }, 2, point{})
		if !malformed {
			return
		}
		if err == nil || !strings.Contains(err.Error(), string(methodPoint)) || got != (point{}) {
			t.Errorf("response %q: got %v, %v, want only an error that names the method", body, got, err)
		}
	})
}
