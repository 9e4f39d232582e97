package restore

import (
	"log"
	"strings"
	"testing"

	"github.com/boursemq/bourse/replicate/internal/stdlog/testdata/program"
)

// Goal: what the init function of another package has set stays. Method: this test binary has such a package.
func TestSettingsOfOtherPackages(t *testing.T) {
	log.Print("hello")
	if got := program.Output.String(); !strings.Contains(got, `"msg":"app: hello"`) {
		t.Errorf("the program's handler has got %q", got)
	}
}
