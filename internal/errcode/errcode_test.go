package errcode_test

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// The client also knows CodeNotLeader and CodeBufferFull, which a data host does not return.
func TestClientHasTheSameCodes(t *testing.T) {
	for name, code := range map[string]struct{ client, server int }{
		"CodeAuthFailure":    {client.CodeAuthFailure, errcode.AuthFailure},
		"CodeCreating":       {client.CodeCreating, errcode.Creating},
		"CodeDenied":         {client.CodeDenied, errcode.Denied},
		"CodeNoConnection":   {client.CodeNoConnection, errcode.CutOff},
		"CodeNoDnode":        {client.CodeNoDnode, errcode.NoDnode},
		"CodeNoMachine":      {client.CodeNoMachine, errcode.Invalid},
		"CodeNotReady":       {client.CodeNotReady, errcode.NotReady},
		"CodeOutOfService":   {client.CodeOutOfService, errcode.OutOfService},
		"CodeRestoring":      {client.CodeRestoring, errcode.Restoring},
		"CodeUnknownOutcome": {client.CodeUnknownOutcome, errcode.UnknownOutcome},
		"CodeWriteStall":     {client.CodeWriteStall, errcode.Busy},
	} {
		if code.client != code.server {
			t.Errorf("client.%s is 0x%04X, but the server returns 0x%04X", name, code.client, code.server)
		}
	}
}
