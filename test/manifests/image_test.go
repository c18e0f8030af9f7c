package manifests

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// Compose builds in parallel, and two builds of one tag can fail.
func TestComposeBuildsEachTagOnce(t *testing.T) {
	builders := map[string]string{}
	for name, service := range get(read(t, "../..", "docker-compose.yml")["/"], "services").(object) {
		if image := text(service, "image"); image != "" && get(service, "build") != nil {
			if other := builders[image]; other != "" {
				t.Errorf("%s and %s build the image %s, want one service", name, other, image)
			}
			builders[image] = name
		}
	}
}

func TestImageIsBuiltForLinux(t *testing.T) {
	for _, file := range []string{"Dockerfile", "docker-compose.yml"} {
		data, err := os.ReadFile("../../" + file)
		must(t, err)
		if line := regexp.MustCompile(`.*go build.*`).FindString(string(data)); !strings.Contains(line, "GOOS=linux") {
			t.Errorf("%s builds drm with %q, want GOOS=linux", file, line)
		}
	}
}
