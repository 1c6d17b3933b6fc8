package collector

import (
	"cmp"
	"embed"
	"strconv"
	"strings"
	"text/template"

	"github.com/tarbitrator/tarbitrator/cli/telegraf"

	"github.com/tarbitrator/tarbitrator/cli/split"
)

//go:embed templates
var templates embed.FS

const telegrafPath = "/etc/telegraf/telegraf.d/tnode.conf"

// defaultPaths maps each value of Options.Program, which is also the name of its template, to the
// file that the program's packaged service reads.
var defaultPaths = map[string]string{
	"telegraf":   telegrafPath,
	"mqtt":       telegrafPath,
	"prometheus": "/etc/prometheus/prometheus.yml",
}

// config is the data of a template.
type config struct {
	Options
	Password string
	URLs     []string
	CAFile   string // empty without TLS, and for the system's CAs
	ClientID string // identifies the session at the MQTT broker
}

// Version returns the release of Telegraf that the file is for.
func (cfg config) Version() telegraf.Version {
	return cmp.Or(cfg.MQTT.Telegraf, telegraf.DefaultVersion)
}

// Outputs returns the outputs of a new file for Telegraf.
func (cfg config) Outputs() outputs {
	o := newOutputs(cfg.Account, cfg.Password, cfg.Database, cfg.URLs, cfg.Program == "mqtt")
	o.Rate, o.CA, o.Version = cmp.Or(cfg.Rate, o.Rate), cfg.CA, cfg.Version()
	if cfg.CAFile != "" {
		o.Connection = "\n  tls_ca = " + strconv.Quote(cfg.CAFile)
	}
	if o.MQTT {
		o.Selection = "\n  namepass = " + tomlList([]string{cfg.MQTT.Measurement}) +
			" # the metrics of other inputs would hide a silent broker from the alarm NO_DATA"
	}
	return o
}

func (cfg config) render() (string, error) { return render(cfg.Program, cfg) }

// render executes the template with the given name.
func render(name string, data any) (string, error) {
	funcs := template.FuncMap{
		"quote": strconv.Quote, "list": tomlList, "omitRetained": func() string { return omitRetained },
		"valueKey": func() string { return split.ValueKey }, "textSuffix": func() string { return split.TextSuffix },
		"matchGroup": func() string { return split.MatchGroup }, "fieldGroup": func() string { return split.FieldGroup },
		"report": func() string { return reportName },
	}
	parsed, err := template.New("").Funcs(funcs).ParseFS(templates, "templates/*")
	if err != nil {
		return "", err
	}
	var text strings.Builder
	err = parsed.ExecuteTemplate(&text, name, data)
	return text.String(), err
}

func tomlList(texts []string) string {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = strconv.Quote(text)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}
