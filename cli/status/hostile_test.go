package status

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
)

func TestOutputHasNoControlCharactersFromTheServer(t *testing.T) {
	const controls = "\x1b\r\x7f\u009b\u202e"
	const text = "marker" + controls
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(client.Status{
			Cluster: text, EndPoint: text, Service: text, Mode: text,
			Machines: []client.Machine{{Name: text, EndPoint: text}},
			Alarms:   []client.Alarm{{Code: text, Level: text, Object: text, Description: text, Action: text}},
		})
	}))
	defer server.Close()
	config := client.DefaultConfig()
	config.EndPoints = []string{server.Listener.Addr().String()}
	var screen, asJSON, check strings.Builder
	if err := errors.Join(Print(t.Context(), config, &screen), JSON(t.Context(), config, &asJSON)); err != nil {
		t.Fatal(err)
	}
	Check(t.Context(), config, &check)
	for _, got := range []string{screen.String(), asJSON.String(), check.String()} {
		if strings.ContainsAny(got, controls) || !strings.Contains(got, "marker") {
			t.Errorf("got %q", got)
		}
	}
}
