package consume

import (
	"errors"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

// selection says which records to print, and how to decode them. The zero value prints all records
// as they are stored.
type selection struct {
	filter  *recordfilter.Filter    // nil: no conditions
	decoder *schemaregistry.Decoder // nil: no registry
}

// selectionFlags adds the flags of the filters and the schema registry. The returned function sets
// to after they are parsed.
func selectionFlags(cmd *cobra.Command, to *selection) (read func() error) {
	var spec recordfilter.Spec
	flags := cmd.Flags()
	key := flags.String("key", "", "print only records with this `KEY`")
	flags.StringArrayVar(&spec.Headers, "header", nil, "print only records with the header `NAME[=VALUE]`; may be repeated")
	flags.StringVar(&spec.Text, "text", "", "print only records that contain `TEXT`")
	flags.StringArrayVar(&spec.Fields, "field", nil, "print only records whose JSON value has `PATH=VALUE`; may be repeated")
	var registry cmdutil.SchemaRegistry
	registry.AddFlags(flags)
	return func() (err error) {
		if flags.Changed("key") {
			spec.Key = key
		}
		if flags.Changed("text") && spec.Text == "" {
			return errors.New("--text: a text is required")
		}
		if !flags.Changed(cmdutil.SchemaRegistryFlag) {
			registry.URL = os.Getenv(config.ConsumeSchemaRegistryEnv)
		}
		guard := cmdutil.NewGuard(slog.New(slog.DiscardHandler)) // the record's error names the panic
		to.decoder, err = registry.Open(memlimit.Plan{}, guard, func(flag string) string {
			if !flags.Changed(flag) {
				return config.ConsumeSchemaRegistryEnv
			}
			return "--" + flag
		})
		if err != nil {
			return err
		}
		if !spec.Empty() {
			to.filter, err = recordfilter.New(spec, to.decoder)
		}
		return err
	}
}
