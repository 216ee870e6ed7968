//go:build integration

package packaging_test

import (
	"time"

	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

// await polls a check until it returns nil.
var await = waittest.Poller{Interval: 50 * time.Millisecond, Timeout: time.Minute}.Await
