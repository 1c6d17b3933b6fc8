package collector

import (
	"cmp"
	"embed"
	"strconv"
	"strings"
	"text/template"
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

// Outputs returns the outputs of a new file for Telegraf.
func (cfg config) Outputs() outputs {
	o := newOutputs(cfg.Account, cfg.Password, cfg.Database, cfg.URLs, cfg.Program == "mqtt")
	o.Rate, o.CA = cmp.Or(cfg.Rate, o.Rate), cfg.CA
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
		"quote": strconv.Quote, "list": tomlList, "literal": withoutVariables, "restartAdvice": restartAdvice,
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

// restartAdvice returns the remedy for a fault of Telegraf 1.37.2, with prefix before each line. Once a
// reconnection to the broker has failed, Telegraf acknowledges no more messages. The interval is
// shorter than the MAX_SILENCE of a new database.
func restartAdvice(prefix string) string {
	return prefix + "Telegraf stalls after an outage of the broker until it is restarted. Let systemd do that regularly:\n" +
		prefix + `  printf '[Service]\nRestart=always\nRuntimeMaxSec=10min\n' | ` +
		`install -D -m 644 /dev/stdin /etc/systemd/system/telegraf.service.d/tnode.conf && systemctl daemon-reload`
}

// withoutVariables escapes the dollar signs in quoted TOML. Telegraf replaces ${NAME} by a variable of its
// environment before it parses the file.
func withoutVariables(quoted string) string { return strings.ReplaceAll(quoted, "$", `\u0024`) }

func tomlList(texts []string) string {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = strconv.Quote(text)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}
