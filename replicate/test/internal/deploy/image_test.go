//go:build linux && long

package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
)

// The names of the images. The second has only the example application, as /app.
const (
	bourseImage = "bourse"
	appImage    = "app"
)

// image is a root file system, and the settings of the last stage of its container file.
type image struct {
	Root    string
	User    string
	Env     []string
	Command []string
}

func imageFile(name string) string { return filepath.Join(*workDir, name+".json") }

// loadImage takes a name with any tag.
func loadImage(name string) (im image) {
	name, _, _ = strings.Cut(name, ":")
	text, err := os.ReadFile(imageFile(name))
	expect(err == nil, "there is no image %q", name)
	must(json.Unmarshal(text, &im))
	return im
}

var buildImages = sync.OnceValue(func() error {
	if _, err := os.Stat(imageFile(appImage)); err == nil {
		return nil
	}
	text, err := os.ReadFile(repository + "/deploy/Containerfile")
	if err == nil {
		err = build(bourseImage, string(text))
	}
	if err != nil {
		return err
	}
	return build(appImage, `RUN CGO_ENABLED=0 go build -C replicate -trimpath -ldflags="-s -w" -o /out/app ./examples/kubernetes
		FROM scratch
		COPY --from=build /out/app /app
		CMD ["/app"]`)
})

var copyFromBuild = regexp.MustCompile(`^--from=build (?:--chown=(\d+:\d+) )?(/\S+) (/\S+)$`)

// build plays a container file. This machine stands in for its build stage, and the repository for the working directory of that stage.
func build(name, text string) error {
	im := image{Root: filepath.Join(*workDir, name)}
	out := im.Root + ".out"
	must(os.RemoveAll(im.Root), os.MkdirAll(im.Root, 0o755), os.MkdirAll(out, 0o755))
	defer os.RemoveAll(out)
	var script []string
	final := false
	for line := range strings.Lines(text) {
		line = strings.ReplaceAll(strings.TrimSpace(line), " /out/", " "+out+"/")
		instruction, rest, _ := strings.Cut(line, " ")
		copied := copyFromBuild.FindStringSubmatch(rest)
		switch {
		case line == "FROM scratch":
			final = true
		case line == "", instruction == "#", instruction == "EXPOSE":
		case !final && (instruction == "FROM" || instruction == "ARG" || instruction == "WORKDIR" || line == "COPY . ."):
		case !final && instruction == "ENV":
			script = append(script, "export "+rest)
		case !final && instruction == "RUN":
			script = append(script, rest)
		case final && instruction == "COPY" && copied != nil:
			to := im.Root + copied[3]
			script = append(script, fmt.Sprintf("mkdir -p %s; cp -r %s %s", filepath.Dir(to), copied[2], to))
			if copied[1] != "" {
				script = append(script, fmt.Sprintf("chown -R %s %s", copied[1], to))
			}
		case final && instruction == "USER":
			im.User = rest
		case final && instruction == "ENV":
			im.Env = append(im.Env, strings.Fields(rest)...)
		case final && instruction == "CMD":
			must(json.Unmarshal([]byte(rest), &im.Command))
		default:
			return fmt.Errorf("the test does not know the instruction %q", line)
		}
	}
	cmd := exec.Command("sh", "-ec", "umask 022\n"+strings.Join(script, "\n"))
	cmd.Dir = repository
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the image %s: %w\n%s", name, err, output)
	}
	settings, err := json.Marshal(im)
	must(err)
	return os.WriteFile(imageFile(name), settings, 0o600)
}
