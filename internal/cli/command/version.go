package command

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// version and commit are set by the linker in a release build; see .goreleaser.yaml.
var version, commit string

// versionInfo is the output of `version`.
type versionInfo struct {
	Arch     string `json:"arch"`     // the CPU architecture
	Go       string `json:"go"`       // the Go version
	OS       string `json:"os"`       // the operating system
	Revision string `json:"revision"` // the commit of the build, or "commit unknown"
	Version  string `json:"version"`  // the release, the module version or "dev"
}

func versionCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version of this binary",
		Args:  cmdutil.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if asJSON {
				return cmdutil.Failed(cmdutil.PrintJSON(cmd.OutOrStdout(), versionInfo{
					Version: buildVersion(), Revision: revision(), Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH,
				}))
			}
			_, err := fmt.Fprintln(cmd.OutOrStdout(), versionLine())
			return err
		},
	}
	cmdutil.JSONFlag(cmd, &asJSON, cmdutil.JSONUsage)
	return cmd
}

// versionLine describes this binary in one line.
func versionLine() string {
	return fmt.Sprintf("oncemq %s (%s), %s, %s/%s", buildVersion(), revision(), runtime.Version(), runtime.GOOS, runtime.GOARCH)
}

// buildVersion returns the version of this binary.
func buildVersion() string {
	info, _ := debug.ReadBuildInfo()
	return chooseVersion(version, info)
}

// chooseVersion returns the version set by the linker, else the module version that the go command
// recorded (as "go install ...@VERSION" does), else "dev". info may be nil.
func chooseVersion(linked string, info *debug.BuildInfo) string {
	switch {
	case linked != "":
		return linked
	case info != nil && info.Main.Version != "" && info.Main.Version != "(devel)":
		return info.Main.Version
	}
	return "dev"
}

// revision returns the commit that the binary was built from, with "+" appended if the work tree
// was modified.
func revision() string {
	if commit != "" {
		return commit
	}
	from, changes := "commit unknown", ""
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			switch {
			case s.Key == "vcs.revision":
				from = s.Value
			case s.Key == "vcs.modified" && s.Value == "true":
				changes = "+"
			}
		}
	}
	return from + changes
}
