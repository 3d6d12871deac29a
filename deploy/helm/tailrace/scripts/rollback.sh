# The ConfigMap is missing if it was deleted with the volumes.
if [ "${RUNNING:-0}" -le "$WANTED" ]; then exit 0; fi
echo "Cannot roll back from $RUNNING nodes to $WANTED: streams may lose their majority." \
  "Run \"helm rollback\" with the last revision before this attempt, or Helm may reject upgrades." \
  "Then shrink the cluster as docs/reference/kubernetes.md describes." >&2
exit 1
