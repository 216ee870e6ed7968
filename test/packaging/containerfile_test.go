//go:build integration

package packaging_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// A default for TARGETARCH overrides BuildKit's value, and puts one binary into all images. The
// test with buildah cannot find that, because buildah ignores the default.
func TestContainerfileBuildsForTargetPlatform(t *testing.T) {
	file := ostest.ReadText(t, "../../packaging/Containerfile")
	if line := regexp.MustCompile(`(?m)^ARG (TARGET|BUILD)\w+=.*`).FindString(file); line != "" {
		t.Errorf("%q gives a platform argument a default", line)
	}
	for _, want := range []string{"\nARG TARGETARCH\n", "GOARCH=${TARGETARCH"} {
		if !strings.Contains(file, want) {
			t.Errorf("the Containerfile lacks %q", want)
		}
	}
}

func TestBuildsUseGoVersionOfModule(t *testing.T) {
	version := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(ostest.ReadText(t, "../../go.mod"))[1]
	for path, want := range map[string]string{
		"packaging/Containerfile":       "golang:" + version + "\n",
		".github/workflows/release.yml": `go-version: "` + version + `"`,
	} {
		if !strings.Contains(ostest.ReadText(t, "../../"+path), want) {
			t.Errorf("%s lacks %q", path, want)
		}
	}
}
