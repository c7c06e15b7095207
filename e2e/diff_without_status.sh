#!/bin/sh
# For KUBECTL_EXTERNAL_DIFF: ignores the fields that controllers write. kubectl reads each object twice, and would
# otherwise report a controller's update between the two reads as a change.
for file in "$1"/* "$2"/*; do
  sed '/^status:/,$d; /^  resourceVersion:/d; /^    deployment.kubernetes.io\/revision:/d' "$file" > "$file.kept"
  mv "$file.kept" "$file"
done
exec diff -u -N "$1" "$2"
