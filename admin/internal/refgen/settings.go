package main

import (
	"fmt"
	"go/ast"
	"go/types"
	"slices"
	"strings"
	"time"
)

// settingValue formats a value of the setting with that name.
func settingValue(name string, value any) string {
	if d, ok := value.(time.Duration); ok {
		return formatTime(int64(d))
	}
	if n, ok := value.(int64); ok && strings.HasSuffix(name, "Bytes") {
		return formatSize(n)
	}
	return fmt.Sprint(value)
}

// fieldComment returns the first paragraph of the comment of a field of bourse.Queue, by a path such as Retry.Min.
func (s *source) fieldComment(path string) (string, error) {
	_, all, err := specs[*ast.TypeSpec](s, ".")
	if err != nil {
		return "", err
	}
	typeName := "Queue"
	var text string
	for name := range strings.SplitSeq(path, ".") {
		field := findField(all, typeName, name)
		if field == nil {
			return "", fmt.Errorf("bourse.%s has no field %s", typeName, name)
		}
		typeName = types.ExprString(field.Type)
		text = field.Doc.Text() + field.Comment.Text()
	}
	if text == "" {
		return "", fmt.Errorf("bourse.Queue.%s has no comment", path)
	}
	first, _, _ := strings.Cut(text, "\n\n")
	return first, nil
}

func findField(all []*ast.TypeSpec, typeName, name string) *ast.Field {
	for _, spec := range all {
		fields, ok := spec.Type.(*ast.StructType)
		if !ok || spec.Name.Name != typeName {
			continue
		}
		for _, field := range fields.Fields.List {
			if slices.ContainsFunc(field.Names, func(id *ast.Ident) bool { return id.Name == name }) {
				return field
			}
		}
	}
	return nil
}
