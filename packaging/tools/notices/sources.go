package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// The names of the components that are not Go modules.
const (
	stdlib = "std"
	uPlot  = "uplot" // the console's chart library; also the name of its directory
)

var (
	// legalFile matches the names of the files that the notices reproduce.
	legalFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|copyright|notice|patents)([.-].*)?$`)
	// licenceFile matches those of them that hold a licence.
	licenceFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying)`)
)

// A source is the source code of a component.
type source struct {
	dir   string
	files []string // its legal files, relative to dir and sorted
}

// goPackage holds some fields of the output of go list.
type goPackage struct {
	Dir        string
	Root       string
	Standard   bool
	EmbedFiles []string
	Module     struct {
		Path, Dir string
		Main      bool
	}
}

// findSources returns the source of each third-party component of a program, by the component's name.
func findSources(program string) (map[string]source, error) {
	list := exec.Command("go", "list", "-deps", "-json=Dir,Root,Standard,EmbedFiles,Module", "./cmd/"+program)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list its packages: %w", err)
	}
	sources := map[string]source{}
	for packages := json.NewDecoder(bytes.NewReader(out)); packages.More(); {
		var p goPackage
		if err := packages.Decode(&p); err != nil {
			return nil, fmt.Errorf("list its packages: %w", err)
		}
		switch {
		case p.Standard:
			err = addLegalFiles(sources, stdlib, p.Root, p.Root)
		case p.Module.Main:
			err = addEmbedded(sources, p)
		default:
			err = addLegalFiles(sources, p.Module.Path, p.Module.Dir, p.Dir)
		}
		if err != nil {
			return nil, err
		}
	}
	return sources, nil
}

// addLegalFiles adds the legal files of dir and its parents, up to root, to the named source.
// Modules keep code from other projects in subdirectories with their own licences.
func addLegalFiles(sources map[string]source, name, root, dir string) error {
	below, err := filepath.Rel(root, dir)
	if err != nil {
		return err
	}
	files := sources[name].files
	for ; ; below = filepath.Dir(below) {
		entries, err := os.ReadDir(filepath.Join(root, below))
		if err != nil {
			return err
		}
		for _, e := range entries {
			isText := !e.IsDir() && filepath.Ext(e.Name()) != ".go"
			if isText && legalFile.MatchString(e.Name()) {
				files = append(files, filepath.Join(below, e.Name()))
			}
		}
		if below == "." {
			break
		}
	}
	slices.Sort(files)
	sources[name] = source{dir: root, files: slices.Compact(files)}
	return nil
}

// addEmbedded adds the libraries that one of this project's packages embeds. It recognizes them by their licence files.
func addEmbedded(sources map[string]source, p goPackage) error {
	for _, file := range p.EmbedFiles {
		if !licenceFile.MatchString(filepath.Base(file)) {
			continue
		}
		dir := filepath.Join(p.Dir, filepath.Dir(file))
		if filepath.Base(dir) != uPlot {
			return fmt.Errorf("%s holds an unknown library: add it to packaging/tools/notices", dir)
		}
		if err := addLegalFiles(sources, uPlot, dir, dir); err != nil {
			return err
		}
	}
	return nil
}

// addUPlot adds the copy of uPlot in dir to the SBOM, as a dependency of the program.
func addUPlot(bom *cdx.BOM, dir string) error {
	script, err := os.ReadFile(filepath.Join(dir, "uPlot.esm.js"))
	if err != nil {
		return err
	}
	banner := regexp.MustCompile(`uPlot \(v([\d.]+)\)`).FindSubmatch(script)
	if banner == nil {
		return fmt.Errorf("uPlot.esm.js in %s names no version: restore its first comment", dir)
	}
	version := string(banner[1])
	url := "pkg:npm/uplot@" + version
	*bom.Components = append(*bom.Components, cdx.Component{
		BOMRef: url, PackageURL: url, Name: uPlot, Version: version, Type: cdx.ComponentTypeLibrary, Scope: cdx.ScopeRequired,
	})
	for _, d := range *bom.Dependencies {
		if d.Ref == bom.Metadata.Component.BOMRef {
			*d.Dependencies = append(*d.Dependencies, url)
		}
	}
	return nil
}
