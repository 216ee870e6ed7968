package broker_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"testing"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

func TestAPIListsTheListenersThatSuitTheCaller(t *testing.T) {
	t.Parallel()
	ca, dir := testcert.NewCA(), t.TempDir()
	open := broker.ListenerConfig{Name: broker.DefaultListener, Advertise: "[::1]:0"}
	login := broker.ListenerConfig{Name: "login", Listen: "127.0.0.1:0", SASL: []string{"PLAIN"}}
	mutual := broker.ListenerConfig{Name: broker.DefaultListener}
	mutual.TLS.Cert, mutual.TLS.Key = ca.Server("127.0.0.1").Write(dir, "tls")
	mutual.TLS.ClientCA = ca.Write(dir, "ca")
	for name, c := range map[string]struct {
		listeners []broker.ListenerConfig
		userinfo  string
		want      string
	}{
		"anonymous":  {[]broker.ListenerConfig{open, login}, "", "[{default [[::1]:PORT] PLAINTEXT [] false}]"},
		"user":       {[]broker.ListenerConfig{open, login}, "admin:hunter1@", "[{login [127.0.0.1:PORT] SASL_PLAINTEXT [PLAIN] false}]"},
		"none suits": {[]broker.ListenerConfig{mutual, login}, "", "[{default [127.0.0.1:PORT] SSL [] true} {login [127.0.0.1:PORT] SASL_PLAINTEXT [PLAIN] false}]"},
	} {
		cfg := consoleConfig(t)
		cfg.Listeners, cfg.HTTPAuth, cfg.Console.AllowAnonymous = c.listeners, c.userinfo != "", c.userinfo == ""
		cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New("hunter1")}
		r, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+c.userinfo+start(t, cfg).HTTPAddr()+"/v1/listeners", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Close = true
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		var body struct{ Listeners []api.Listener }
		err = json.NewDecoder(response.Body).Decode(&body)
		response.Body.Close()
		if got := regexp.MustCompile(`:[1-9]\d+`).ReplaceAllString(fmt.Sprint(body.Listeners), ":PORT"); err != nil || got != c.want {
			t.Errorf("%s: %s, listeners %s (%v), want %s", name, response.Status, got, err, c.want)
		}
	}
}
