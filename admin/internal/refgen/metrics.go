package main

import (
	"regexp"
	"slices"
	"strings"
)

// family is a metric with all its series.
type family struct {
	Name, Type, Help string
	Labels           []label
}

type label struct {
	Name   string
	Values []string // nil unless they are fixed
}

var labelPair = regexp.MustCompile(`(\w+)="([^"]*)"`)

// parseFamilies reads one part of prometheus.Catalog.
func parseFamilies(scrape string) (all []family) {
	for _, text := range strings.Split(scrape, "# HELP ")[1:] {
		lines := strings.SplitN(text, "\n", 3)
		name, help, _ := strings.Cut(lines[0], " ")
		f := family{Name: name, Help: help, Type: strings.TrimPrefix(lines[1], "# TYPE "+name+" ")}
		values := map[string][]string{}
		for _, pair := range labelPair.FindAllStringSubmatch(lines[2], -1) {
			if values[pair[1]] == nil && pair[1] != "le" {
				f.Labels = append(f.Labels, label{Name: pair[1]})
			}
			values[pair[1]] = append(values[pair[1]], pair[2])
		}
		for i, l := range f.Labels {
			// The catalog has one of each object, so several values are a fixed set.
			if distinct := slices.Compact(values[l.Name]); len(distinct) > 1 {
				f.Labels[i].Values = distinct
			}
		}
		all = append(all, f)
	}
	return all
}
