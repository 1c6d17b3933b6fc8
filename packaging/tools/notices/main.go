// Command notices writes the third-party notices and the software bill of materials (SBOM) of
// built programs.
//
// Usage, in the root of the repository and with the environment of the build:
//
//	notices VERSION PROGRAM...
//
// It writes PROGRAM-notices.txt and PROGRAM.cdx.json, and fails if a component has a licence that
// is not in accepted. The output depends only on the programs and their sources.
//
// cyclonedx-gomod generates the SBOM. It is used as a library, because its command looks up the main
// module on the network and records its own checksum.
//
// licensecheck identifies the licences, because the detector of cyclonedx-gomod 1.10.0 would give users
// wrong ones. It reports Go's BSD-3-Clause as BSD-Source-Code and the ISC of coder/websocket as 0BSD, and
// finds none for hashicorp/go-metrics. It also returns only one licence for a module that has several.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/CycloneDX/cyclonedx-gomod/pkg/generate/bin"
	"github.com/google/licensecheck"
	"github.com/rs/zerolog"
)

// ownLicence is the licence of this project.
const ownLicence = "Apache-2.0"

// accepted lists the SPDX identifiers of the licences whose conditions the notices fulfil.
// packaging/rpmlint.toml has the same list.
var accepted = []string{"Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "ISC", "MIT", "MPL-2.0"}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 3 {
		log.Fatal("usage: notices VERSION PROGRAM...")
	}
	for _, program := range os.Args[2:] {
		if err := describe(program, os.Args[1]); err != nil {
			log.Fatalf("write the notices of %s: %v", filepath.Base(program), err)
		}
	}
}

// describe writes the notices and the SBOM of one program.
func describe(program, version string) error {
	generator, err := bin.NewGenerator(program,
		bin.WithLogger(zerolog.Nop()), bin.WithIncludeStdlib(true), bin.WithShortPURLS(true), bin.WithVersionOverride("v"+version))
	if err != nil {
		return err
	}
	bom, err := generator.Generate()
	if err != nil {
		return err
	}
	bom.Metadata.Component.Licenses = choices([]string{ownLicence})
	sources, err := findSources(filepath.Base(program))
	if err != nil {
		return err
	}
	if s, embedded := sources[uPlot]; embedded {
		if err := addUPlot(bom, s.dir); err != nil {
			return err
		}
	}

	var sections bytes.Buffer
	all := []string{ownLicence}
	for i := range *bom.Components {
		c := &(*bom.Components)[i]
		licences, err := identify(sources[c.Name])
		if err != nil {
			return fmt.Errorf("%s %s: %w", c.Name, c.Version, err)
		}
		c.Licenses = choices(licences)
		all = append(all, licences...)
		if err := writeSection(&sections, c, licences, sources[c.Name]); err != nil {
			return err
		}
	}
	notices := fmt.Sprintf(header, filepath.Base(program), version, expression(all)) + sections.String()

	var sbom bytes.Buffer
	if err := cdx.NewBOMEncoder(&sbom, cdx.BOMFileFormatJSON).SetPretty(true).Encode(bom); err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(program+"-notices.txt", []byte(notices), 0o644),
		os.WriteFile(program+".cdx.json", sbom.Bytes(), 0o644))
}

// minCoverage is the percentage of a licence file that must be known text. pkg.go.dev requires the same.
const minCoverage = 75

// identify returns all licences in the licence files of a component.
func identify(s source) (licences []string, _ error) {
	for _, file := range s.files {
		if !licenceFile.MatchString(filepath.Base(file)) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(s.dir, file))
		if err != nil {
			return nil, err
		}
		found := licensecheck.Scan(text)
		if found.Percent < minCoverage {
			return nil, fmt.Errorf("the licence in %s is unknown: remove the dependency", file)
		}
		for _, m := range found.Match {
			if !slices.Contains(accepted, m.ID) {
				return nil, fmt.Errorf("the licence %s in %s is not accepted: remove the dependency, or review the licence and add it to packaging/tools/notices", m.ID, file)
			}
			licences = append(licences, m.ID)
		}
	}
	if len(licences) == 0 {
		return nil, errors.New("it has no licence file: remove the dependency")
	}
	return licences, nil
}

// expression returns the SPDX expression that requires all of licences.
func expression(licences []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(licences))), " AND ")
}

// choices returns licences in the form of the SBOM.
func choices(licences []string) *cdx.Licenses {
	all := expression(licences)
	if strings.Contains(all, " ") {
		return &cdx.Licenses{{Expression: all}}
	}
	return &cdx.Licenses{{License: &cdx.License{ID: all}}}
}

// header begins the notices. packaging/build reads the line with all licences.
const header = `Third-party notices of %s %s

The program contains the components below. The component "std" is the Go runtime and standard library.
All licences: %s
`

// writeSection writes the notice of one component, with the full text of its legal files.
func writeSection(w *bytes.Buffer, c *cdx.Component, licences []string, s source) error {
	fmt.Fprintf(w, "\n%s\nComponent: %s %s\nLicence: %s\n", strings.Repeat("=", 80), c.Name, c.Version, expression(licences))
	if slices.Contains(licences, "MPL-2.0") { // section 3.2 of that licence requires this information
		fmt.Fprintf(w, "Source code: unmodified, and available under MPL-2.0 with \"go mod download %s@%s\"\n", c.Name, c.Version)
		if c.ExternalReferences != nil {
			fmt.Fprintf(w, "Repository: %s\n", (*c.ExternalReferences)[0].URL)
		}
	}
	for _, file := range s.files {
		text, err := os.ReadFile(filepath.Join(s.dir, file))
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "\n---- %s ----\n\n%s\n", file, bytes.TrimRight(text, "\n"))
	}
	return nil
}
