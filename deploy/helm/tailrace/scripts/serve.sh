case "$POD_IP" in
  *:*) any="[::]" own="[$POD_IP]" ;;
  *) any=0.0.0.0 own="$POD_IP" ;;
esac
if [ -s /zone/name ]; then
  read -r TAILRACE_REGION < /zone/name
  export TAILRACE_REGION
fi
# The API listens on all addresses, because "kubectl port-forward" connects through the pod's loopback interface.
exec tailrace serve --listen "$any:8400" --peer-listen "$own:8401"
