# Only the first pod restores, and only once: "id" is the last file that a restore writes.
if [ "$POD_NAME" != "$FIRST_POD" ] || [ -e /data/id ]; then exit 0; fi
# A first pod that has lost its volume must join the running cluster. A restore would start a second cluster behind the same Service.
# This call has no credential, so it exits with code 1 if a ready node rejects it, and with code 3 if no node is ready.
code=0
said=$(tailrace cluster members --server "$CLUSTER_URL" --ca /certs/ca.crt 2>&1) || code=$?
case "$code:$said" in
  [01]:*) echo "Not restoring: a cluster answers at $CLUSTER_URL. This node will join it." ;;
  # The code is 3 as well if a node presents a certificate that can't be verified, or if the name server fails.
  3:*certificate* | 3:*TLS* | 3:*"host name"* | [!3]*) echo "Cannot tell whether a cluster runs: $said" >&2 && exit 1 ;;
  *) exec tailrace restore "$RESTORE_FROM" /data --node-id "$POD_NAME" ${RESTORE_BACKUP:+--backup "$RESTORE_BACKUP"} "$@" ;;
esac
