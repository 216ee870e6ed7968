package consume

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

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
	// lacksDecoder means that there is no registry, and a condition that encoded values may miss.
	lacksDecoder bool
}

// selectionFlags adds the filters and --schema-registry. The returned function sets to after the
// flags are parsed.
func selectionFlags(cmd *cobra.Command, to *selection) (read func() error) {
	var spec recordfilter.Spec
	flags := cmd.Flags()
	key := flags.String("key", "", "print only records with this `KEY`")
	flags.StringArrayVar(&spec.Headers, "header", nil, "print only records with the header `NAME[=VALUE]`; may be repeated")
	flags.StringVar(&spec.Text, "text", "", "print only records that contain `TEXT`")
	flags.StringArrayVar(&spec.Fields, "field", nil, "print only records whose JSON value has `PATH=VALUE`; may be repeated")
	// This is a list, because the usual warning about a repeated flag would quote the password.
	urls := flags.StringArray("schema-registry", nil, "decode keys and values with the schema registry at `URL`, http[s]://[USER:PASSWORD@]HOST[:PORT]")
	return func() (err error) {
		if flags.Changed("key") {
			spec.Key = key
		}
		if flags.Changed("text") && spec.Text == "" {
			return errors.New("--text: a text is required")
		}
		source, url := config.ConsumeSchemaRegistryEnv, os.Getenv(config.ConsumeSchemaRegistryEnv)
		if len(*urls) > 0 {
			source, url = "--schema-registry", (*urls)[len(*urls)-1]
		}
		if len(*urls) > 1 {
			cmdutil.PrintWarnings(cmd, []string{"--schema-registry is given more than once: using the last"})
		}
		if url != "" {
			if to.decoder, err = schemaregistry.New(schemaregistry.Config{URL: url, Now: cmdutil.EnvOf(cmd).Now}); err != nil {
				return fmt.Errorf("%s: %w", source, err)
			}
		}
		to.lacksDecoder = url == "" && (spec.Text != "" || len(spec.Fields) > 0)
		if !spec.Empty() {
			to.filter, err = recordfilter.New(spec, to.decoder)
		}
		return err
	}
}
