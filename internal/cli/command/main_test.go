package command

import (
	"os"
	"testing"

	"github.com/oncemq/oncemq/internal/broker/config"
)

// TestMain keeps the commands away from the developer's profiles.
func TestMain(m *testing.M) {
	_ = os.Setenv("XDG_CONFIG_HOME", os.DevNull)
	_ = os.Unsetenv(config.ProfileEnv)
	m.Run()
}
