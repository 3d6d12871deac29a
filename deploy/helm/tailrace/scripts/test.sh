# The arguments are the URLs of the Service and of each node.
tailrace cluster status
read -r id < /proc/sys/kernel/random/uuid
stream="helm-test/$id"
tailrace streams create "$stream"
trap 'tailrace streams rm "$stream"' EXIT
for url; do
  echo "Appending through $url"
  echo "$url" | tailrace append "$stream" --server "$url"
done
records=$(tailrace read "$stream" --consistency linearizable)
if [ "$records" != "$(printf '%s\n' "$@")" ]; then
  echo "The stream $stream doesn't have the appended records, but: $records" >&2
  exit 1
fi
echo "All records were read back."
