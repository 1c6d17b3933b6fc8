package lint

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The README installs a site with TLS and its own CA. A command of the manual that reaches such a host from another
// machine must therefore use TLS, and name the CA.

// A tlsRule requires that a snippet which matches remote also matches secure. Without secure, it forbids the snippet.
type tlsRule struct {
	remote, secure *regexp.Regexp
	remedy         string
}

// dataHost matches a data host in a URL.
const dataHost = `(?:[\w.-]+:6041|\b[ab]\d*\.example\.com)`

var tlsRules = []tlsRule{
	{regexp.MustCompile(`\b(http|ws)://` + dataHost), nil, "use https:// or wss://"},
	{regexp.MustCompile(`\bcurl .*` + dataHost), regexp.MustCompile(`--cacert .*https:|https:.* --cacert `), "use https:// and --cacert"},
	{regexp.MustCompile(`(^|\btnode .*\s)(-h|--host)[ =]\S`), regexp.MustCompile(`--ca[ =]`), "add --ca"},
	{regexp.MustCompile(`(^-f [A-Z_]*HOST|\btnode pipe .*\s(-f|--from)[ =]\S)`), regexp.MustCompile(`--ca[ =]`), "add --ca"},
	{regexp.MustCompile(`^-t \S|\btnode pipe .*\s(-t|--to)[ =]\S`), regexp.MustCompile(`--sink-ca[ =]`), "add --sink-ca"},
	{regexp.MustCompile(`\binflux .*-host `), regexp.MustCompile(`SSL_CERT_FILE=.* -ssl\b`), "add SSL_CERT_FILE and -ssl"},
	{regexp.MustCompile(`jdbc:TAOS-\w+://\w`), regexp.MustCompile(`useSSL=true|client\.ParseURL`), "add useSSL=true"},
	{regexp.MustCompile(`\bwss://\S`), regexp.MustCompile(`tls_mode=verify_identity`), "add tls_mode=verify_identity"},
	{regexp.MustCompile(`^job_name: .*` + dataHost), regexp.MustCompile(`scheme: https.*ca_file: `), "add scheme: https and ca_file"},
	{regexp.MustCompile(`\bcurl (.* )?(-k|--insecure)\b|-unsafeSsl|insecure_skip_verify|disableSSLCertValidation`), nil, "verify the host"},
}

var (
	fencedBlock = regexp.MustCompile("(?s)```\\w*\n(.*?)```")
	codeSpan    = regexp.MustCompile("`([^`\n]+)`")
	// continuation matches the end of a line that a backslash continues, or that a key of the same scrape job follows.
	continuation = regexp.MustCompile(`\\\n\s*|\n +((?:scheme|tls_config|ca_file|static_configs|- targets):)`)
	commandEnd   = regexp.MustCompile(`\n| && | \|\| | \| |; `)
)

// snippets returns the commands of a page's code blocks, its indented lines, and its spans of code.
func snippets(page string) (found []string) {
	var code []string
	for _, m := range fencedBlock.FindAllStringSubmatch(page, -1) {
		code = append(code, m[1])
	}
	for line := range strings.Lines(fencedBlock.ReplaceAllString(page, "")) {
		if strings.HasPrefix(line, "    ") && !strings.Contains(line, "`") {
			code = append(code, line)
		}
		for _, m := range codeSpan.FindAllStringSubmatch(line, -1) {
			code = append(code, m[1])
		}
	}

	for _, text := range code {
		for _, command := range commandEnd.Split(continuation.ReplaceAllString(text, " $1"), -1) {
			found = append(found, strings.TrimPrefix(strings.TrimSpace(command), "- "))
		}
	}
	return found
}

// withoutTLS returns each snippet of a page that breaks a rule, with the remedy.
func withoutTLS(page string) (faults []string) {
	for _, snippet := range snippets(page) {
		if strings.Contains(snippet, "://127.0.0.1:") { // not remote, such as the trial with Compose
			continue
		}
		for _, rule := range tlsRules {
			isSecure := rule.secure != nil && rule.secure.MatchString(snippet)
			if rule.remote.MatchString(snippet) && !isSecure {
				faults = append(faults, snippet+": "+rule.remedy)
			}
		}
	}
	return faults
}

func TestRemoteCommandsUseTLS(t *testing.T) {
	pages := map[string]string{}
	eachLine(t, func(file string, _ int, line string) {
		isIn := func(dir string) bool { return strings.HasPrefix(file, "docs/"+dir+"/") }
		if file == "README.md" || slices.ContainsFunc([]string{"getting-started", "guides", "reference"}, isIn) {
			pages[file] += line + "\n"
		}
	})
	if len(pages) < 50 {
		t.Fatalf("only %d pages found", len(pages))
	}

	for file, page := range pages {
		for _, fault := range withoutTLS(page) {
			t.Errorf("%s: this is unsafe or fails on the README's site: %s", file, fault)
		}
	}
}

func TestTLSRulesFindPlantedCommands(t *testing.T) {
	const job = "scrape_configs:\n  - job_name: tnode\n%s    static_configs: [{targets: ['a.example.com:6041']}]\n  - job_name: other\n"
	for _, c := range []struct{ wrong, right string }{
		{"http://a.example.com:6041/", "https://a.example.com:6041/"},
		{"ws://10.0.0.50:6041", "http://127.0.0.1:6041/"},
		{"curl https://db:6041/-/ping", "curl --cacert ca.crt https://db:6041/-/ping"},
		{"curl --cacert ca.crt db:6041/-/ping", "curl https://db:6041/-/ping --cacert ca.crt"},
		{"curl -k --cacert ca.crt https://db:6041", "curl --unix-socket tnode.sock http://host/api/v1/status"},
		{"tnode sql -h a -p", "tnode sql -h a --ca ca.crt -p"},
		{"tnode sql --host=a --tls", "tnode sql -f FILE"},
		{"-h a,b -u USER", "df -h /var"},
		{"tnode status -h a && tnode status -h b --ca ca.crt", "tnode status && tnode status -h b --ca ca.crt"},
		{"tnode pipe start -f a -t b --sink-ca b.crt", "tnode pipe start -f a -t b --sink-ca b.crt --ca a.crt"},
		{"tnode pipe start -i hub \\\n  -t https://h1:6041", "tnode pipe start -t https://h1:6041 \\\n  --sink-ca hub.crt"},
		{"influx -ssl -host a -port 6041", "SSL_CERT_FILE=ca.crt influx -ssl -host a -port 6041"},
		{`getConnection("jdbc:TAOS-WS://a/plant")`, "jdbc:TAOS-WS://a/plant?useSSL=true"},
		{"wss://app@a/plant?tls_ca=ca.crt", "wss://app@a/plant?tls_ca=ca.crt&tls_mode=verify_identity"},
		{fmt.Sprintf(job, "    scheme: https\n"), fmt.Sprintf(job, "    scheme: https\n    tls_config: {ca_file: ca.crt}\n")},
	} {
		forms := []string{"```sh\n%s\n```\n"}
		if !strings.Contains(c.wrong, "\n") {
			forms = append(forms, "Run `%s` there.\n", "Run this:\n\n    %s\n")
		}
		for _, form := range forms {
			if page := fmt.Sprintf(form, c.wrong); len(withoutTLS(page)) == 0 {
				t.Errorf("no fault was found in %q", page)
			}
			if faults := withoutTLS(fmt.Sprintf(form, c.right)); len(faults) > 0 {
				t.Errorf("a correct command is reported: %q", faults)
			}
		}
	}
}
