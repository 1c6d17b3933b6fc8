package collector

import (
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

func (cfg config) render() (string, error) {
	funcs := template.FuncMap{"quote": strconv.Quote, "list": tomlList}
	parsed, err := template.New("").Funcs(funcs).ParseFS(templates, "templates/*")
	if err != nil {
		return "", err
	}
	var text strings.Builder
	err = parsed.ExecuteTemplate(&text, cfg.Program, cfg)
	return text.String(), err
}

func tomlList(texts []string) string {
	quoted := make([]string, len(texts))
	for i, text := range texts {
		quoted[i] = strconv.Quote(text)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}
