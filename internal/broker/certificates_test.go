package broker

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/httpserver"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

func TestCertificateIsReloadedWithin10Seconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, dir := testcert.NewCA(), t.TempDir()
		b := &Broker{cfg: Config{Logger: slog.New(slog.DiscardHandler)}, metrics: httpserver.NewMetrics("", "")}
		defer b.closeListeners()
		var files certfile.Files
		files.Cert, files.Key = ca.Server("old").Write(dir, "server")
		config, err := b.openTLS("default", files)
		if err != nil {
			t.Fatal(err)
		}
		ca.Server("new").Write(dir, "server")
		<-time.After(10 * time.Second)
		synctest.Wait()
		if current, _ := config.GetConfigForClient(nil); current.Certificates[0].Leaf.Subject.CommonName != "new" {
			t.Error("handshakes still use the old certificate")
		}
	})
}
