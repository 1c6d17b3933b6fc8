package notify

import (
	"regexp"
	"strings"
	"testing"
)

func TestDataIsNotLiveInChat(t *testing.T) {
	live := regexp.MustCompile(`(?i)@[a-z]|\]\(|://|www\.|<`)
	const trend = "https://a.example.com:6041/#trends"
	for _, text := range []string{
		"@channel", "tank=@all", "_@here", "@@Anna", "x@everyone", ".@a@here", "<!channel>", "<@U123>",
		"[reset](http://example.com/a)", "![x](//example.com)", "HTTPS://example.com", "see WWW.example.com", strings.Repeat("@a ", 2000),
	} {
		m := valueMessage(&ValueAlert{Alarm: "full", State: "raised", Object: text, Lines: []string{text}, Trend: trend}, Duty{})
		got := chatText(m)
		data, _, hasTrend := strings.Cut(got, trend)
		if live.MatchString(data) || !hasTrend || len(got) > maxChatBytes {
			t.Errorf("%.40q: got %q", text, got)
		}
	}

	const harmless = "mail to anna@example.com failed: pump_1 at 1.5"
	if got := plainChat(harmless); got != harmless {
		t.Errorf("got %q", got)
	}
}
