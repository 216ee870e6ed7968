//go:build integration

package moves_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestMain(m *testing.M) { nodetest.Main(m) }
