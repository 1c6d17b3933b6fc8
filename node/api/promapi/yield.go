package promapi

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
)

// This file makes Prometheus's engine yield its CPU slot. The engine calls Err on its context for each
// step and series, which is the right place. But it replaces the caller's context by one with a
// timeout. Its only later hook is the global tracer, from which each operator gets its context.
// tnode has no other use for a tracer.

// yieldInEngine installs the hook.
func yieldInEngine() { otel.SetTracerProvider(yieldingProvider{}) }

type yieldingProvider struct{ noop.TracerProvider }

func (yieldingProvider) Tracer(string, ...trace.TracerOption) trace.Tracer { return yieldingTracer{} }

type yieldingTracer struct{ noop.Tracer }

func (yieldingTracer) Start(ctx context.Context, _ string, _ ...trace.SpanStartOption) (context.Context, trace.Span) {
	if _, ok := ctx.(yieldingContext); !ok {
		ctx = yieldingContext{ctx}
	}
	return ctx, noop.Span{}
}

// yieldingContext is a context whose Err calls cpu.Yield. Only the engine's goroutine may use it.
type yieldingContext struct {
	context.Context //nolint:containedctx // it is a context itself
}

func (c yieldingContext) Err() error {
	if cpu.Yield(c.Context) == nil {
		return nil
	}
	return c.Context.Err()
}
