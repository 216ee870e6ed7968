package broker_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

func TestDoubtfulListenersAreLogged(t *testing.T) {
	ca, scram := testcert.NewCA(), []string{"SCRAM-SHA-512"}
	admin := broker.FirstAdmin{Name: "admin", Password: secret.New("password")}
	var otherHost certfile.Files
	otherHost.Cert, otherHost.Key = ca.Server("other.example").Write(t.TempDir(), "server")
	warnings := []string{"does not name the advertised host", "has no users", "no Kafka listener takes a password"}
	for _, x := range []struct {
		listener broker.ListenerConfig
		admin    broker.FirstAdmin
		want     string
	}{
		{broker.ListenerConfig{TLS: serverFiles(t, ca), SASL: scram}, admin, ""},
		{broker.ListenerConfig{TLS: otherHost}, broker.FirstAdmin{}, warnings[0]},
		{broker.ListenerConfig{SASL: scram}, broker.FirstAdmin{}, warnings[1]},
		{broker.ListenerConfig{}, admin, warnings[2]},
	} {
		var log logtest.Buffer
		cfg := testConfig(t)
		cfg.Settings = map[string]string{"super.users": "User:admin"}
		x.listener.Name = broker.DefaultListener
		cfg.Logger, cfg.FirstAdmin, cfg.Listeners = slog.New(slog.NewTextHandler(&log, nil)), x.admin, []broker.ListenerConfig{x.listener}
		start(t, cfg)
		for _, warning := range warnings {
			if got := strings.Contains(log.String(), warning); got != (warning == x.want) {
				t.Errorf("%+v: logged %q = %v in\n%s", x.listener, warning, got, log.String())
			}
		}
	}
}
