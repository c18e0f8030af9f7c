package mask

import "testing"

func TestURL(t *testing.T) {
	for raw, want := range map[string]string{
		"https://hooks.slack.com/services/T00000000/B00000000/XXXXXXXXXXXXXXXXXXXXXXXX":                "https://hooks.slack.com/services/xxxxx/xxxxx/xxxxx",
		"https://api.telegram.org/bot110201543:AAHdqTcvCH1vGWJxfSeofSAs0K5PALDsaw/getUpdates?offset=1": "https://api.telegram.org/xxxxx/getUpdates",
		"https://discord.com/api/webhooks/1234567890123456/aB-c_D":                                     "https://discord.com/api/webhooks/xxxxx/xxxxx",
		"https://eth.example/v2/0123456789abcdef0123456789abcdef":                                      "https://eth.example/v2/xxxxx",
		"https://x.example/a%2Fk3y/b":                                                                  "https://x.example/a/xxxxx/b",
		"wss://u:p@x.example:1/ws/btcusdt@trade?k=v#f":                                                 "wss://x.example:1/ws/btcusdt@trade",
		"https://x.example/v1/orders/page-2/":                                                          "https://x.example/v1/orders/page-2/",
		"ws://x.example":                                                                               "ws://x.example",
		"ws://%zz/secret":                                                                              "[malformed URL]",
	} {
		if got := URL(raw); got != want {
			t.Errorf("%s is shown as %s, want %s", raw, got, want)
		}
	}
}

func TestText(t *testing.T) {
	for text, want := range map[string]string{
		"Bearer sk_live_4eC39HqLyjWDarjtT1zdp7dc, please":            "Bearer xxxxx, please",
		`type startsWith "order." && data.amount > 100`:              `type startsWith "order." && data.amount > 100`,
		"FEED_API_KEY_2 or AKIAIOSFODNN7EXAMPLE":                     "FEED_API_KEY_2 or xxxxx",
		"api_key, oauth2_client_credentials and 0123456789abcdef":    "api_key, oauth2_client_credentials and xxxxx",
		"open /opt/app/v2/worker.py: no such file":                   "open /opt/app/v2/worker.py: no such file",
		"/usr/local/lib/python3.11/site-packages/feed/.env":          "/usr/local/lib/python3.11/site-packages/feed/.env",
		"key /JalrXUtnFEMI/K7MDENG/bPxRfiCY/ or 12-4eC39HqLyjWDarjt": "key xxxxx or xxxxx",
		"application/json internationalization":                      "application/json internationalization",
	} {
		if got := Text(text); got != want {
			t.Errorf("%s is shown as %s, want %s", text, got, want)
		}
	}
}

func TestFile(t *testing.T) {
	for path, want := range map[string]string{
		"/run/secrets/feed-1/token": "/run/secrets/feed-1/token", "sk_live_4eC39HqLyjWDarjt": "xxxxx", "Zk3v9QpLm2Xc7Rt5/x": "xxxxx/x",
		"/srv/0123456789abcdef/0123456789abcdef": "/srv/0123456789abcdef/xxxxx",
	} {
		if got := File(path); got != want {
			t.Errorf("%s is shown as %s, want %s", path, got, want)
		}
	}
}
